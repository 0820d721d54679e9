//! Adopts an application in TypeScript or JavaScript.

use std::path::Path;

use anyhow::Context;
use project::language::Language;
use serde_json::Value;

use super::{Adoption, Application, command};
use crate::scaffold::changes::Changes;
use crate::scaffold::library::vendor;
use crate::scaffold::{fill, template};

/// The packages that the service's file needs besides the library.
const PACKAGES: [&str; 3] = ["pg", "tsx", "zod"];

pub(super) fn adopt(
    application: &Application,
    changes: &mut Changes,
    service: &str,
    mesh: Option<&str>,
) -> anyhow::Result<Adoption> {
    let manifest: Value = serde_json::from_str(&application.manifests).context("cannot read package.json")?;
    let library = vendor::add(changes, Path::new(""), Language::TypeScript, mesh)?;
    let file = if application.has("src") { "src/mesh-service.ts" } else { "mesh-service.ts" };
    let main = match manifest["type"].as_str() {
        Some("module") => [("imports", "isMain, service"), ("main", "if (isMain(import.meta)) await mesh.main();")],
        _ => [("imports", "service"), ("main", "if (require.main === module) void mesh.main();")],
    };
    changes.create(file, fill(&fill(template!("application/mesh-service.ts.in"), &main), &[("service", service)]));

    let mut keys = command("describe", &["node", "--import", "tsx", file, "describe"]);
    if application.mentions("prisma") {
        keys += &command("migrate", &["npx", "prisma", "migrate", "deploy"]);
    } else if application.mentions("drizzle") {
        keys += &command("migrate", &["npx", "drizzle-kit", "migrate"]);
    }
    keys += &command("command", &["node", "--import", "tsx", file]);
    keys += "subscribers = \"generated/subscribers.toml\"\ntypes = \"generated/events.ts\"\n";

    let is_missing =
        |name: &&str| ["dependencies", "devDependencies"].iter().all(|table| manifest[table][*name].is_null());
    let missing = String::from_iter(PACKAGES.into_iter().filter(is_missing).flat_map(|name| [" ", name]));
    let mut steps = vec![format!("Install the library, which needs Zod 4:\nnpm install ./{library}{missing}")];
    if let Some(orm) = ["prisma", "drizzle"].into_iter().find(|it| application.mentions(it)) {
        steps.push(format!(
            "In {file}, replace `postgres` with the adapter of sagamesh/{orm}; docs/guides/typescript.md shows it."
        ));
    }
    let mounts = [("express", "middleware", "app.use"), ("fastify", "plugin", "await app.register")];
    if let Some((framework, mount, add)) = mounts.into_iter().find(|(framework, ..)| application.mentions(framework)) {
        steps.push(format!(
            "Import `mesh` from {file}, and mount it:\nimport {{ {mount} }} from \"sagamesh/{framework}\";\n{add}({mount}(mesh));"
        ));
        steps.push("Set `command` in mesh.toml to your server, listening on $MESH_LISTEN.".to_owned());
    }
    Ok(Adoption { keys, steps })
}
