//! Lists the variables that a deployment has to set itself.

use super::draft::Draft;
use crate::sync::helm::variables_to_move;

pub(super) fn env(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let project = draft.project;
    for service in project.service_names() {
        if let Some(task) = variables_to_move(&draft.plan, project, service)? {
            draft.leave(&project.root.join(project::FILE), task);
        }
    }
    Ok(())
}
