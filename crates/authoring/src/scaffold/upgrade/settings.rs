//! Adds the settings of a new project to `explore.json`, and lists the variables that a deployment now has to set itself.

use project::nats::Config;

use super::draft::Draft;
use crate::scaffold::template;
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

pub(super) fn thorough(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let path = draft.project.root.join("explore.json");
    let settings: Config = draft.plan.json(&path)?.unwrap_or_default();
    if settings.contains_key("thorough") {
        return Ok(());
    }
    let text = draft.text(&path)?.unwrap_or_default();
    let Some((start, rest)) = text.split_once('{').filter(|_| !settings.is_empty()) else {
        return draft.set_text(&path, template!("project/explore.json"));
    };
    // The file is hand-written, so it keeps its layout.
    let indent = &rest[..rest.len() - rest.trim_start().len()];
    draft.set_text(&path, &format!("{start}{{{indent}\"thorough\": true,{rest}"))
}
