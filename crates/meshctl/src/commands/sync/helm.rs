//! `helm/values/`: each service's values for the chart `service`.

use contracts::description::ServiceDescription;

use super::plan::Plan;
use crate::base::json;
use crate::project::Project;

/// The first line of a file that follows the code. Helm merges several files, so a person's own values go into a second one.
const MARK: &str =
    "# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.";

pub(super) fn plan(plan: &mut Plan, project: &Project, services: &[ServiceDescription]) -> anyhow::Result<()> {
    for service in services {
        let path = project.root.join("helm/values").join(format!("{}.yaml", service.service));
        let values = values(&project.name, service);
        let written =
            plan.bytes(&path)?.map(|bytes| String::from_utf8_lossy(&json::plain(&bytes)).replace("\r\n", "\n"));
        if written.is_none_or(|written| written.starts_with(MARK) && written != values) {
            plan.set(path, values.into_bytes());
        }
    }
    Ok(())
}

fn values(project: &str, service: &ServiceDescription) -> String {
    // Kubernetes takes no underscore in a name.
    let name = service.service.replace('_', "-");
    let database = if service.database { format!("existingSecret: {name}-app") } else { "enabled: false".to_owned() };
    let project = project.to_lowercase();
    format!(
        "{MARK}\nnameOverride: \"{name}\"\nimage:\n  repository: {project}/{name}\nnats:\n  existingSecret: {name}-nats\n\
         database:\n  {database}\n"
    )
}
