//! Adopts an application in TypeScript or JavaScript.
//!
//! If the application's own build compiles the service's file, `mesh.toml` runs the result. Otherwise tsx runs the source.

mod installer;
mod sources;

use std::path::Path;

use anyhow::Context;
use project::FILE;
use project::language::Language;
use serde_json::Value;

use super::progress::Progress;
use super::{Application, SERVES_ALONE, SET_COMMAND, SET_MIGRATE, SUBSCRIBERS, command, library};
use crate::generate::changes::{Changes, Report};
use crate::generate::library::vendor;
use crate::generate::source_file::{plain, read};
use crate::generate::{fill, template};
use installer::Manager;

/// The packages of ORMs, each with the module of its adapter and the guide that shows it.
const ADAPTERS: [(&str, &str, &str); 3] = [
    ("@prisma/client", "prisma", "typescript"),
    ("drizzle-orm", "drizzle", "typescript"),
    ("typeorm", "typeorm", "nest"),
];
/// The web frameworks, each with its mount and the call that takes it.
const MOUNTS: [(&str, &str, &str); 2] =
    [("express", "middleware", "app.use"), ("fastify", "plugin", "await app.register")];

/// Node.js alone cannot run an application's sources if they have decorators, enums or imports without an extension.
const TSX: &str = "tsx@4.23.18";

/// The application's `package.json`.
struct Manifest(Value);

pub(super) fn adopt(
    application: &Application,
    service: &str,
    mesh: Option<&str>,
    progress: &mut Progress,
) -> anyhow::Result<Report> {
    let manifest = Manifest(serde_json::from_str(&application.manifests).context("cannot read package.json")?);
    let manager = Manager::of(application);
    let mut changes = Changes::new(&application.root);
    let tarball = vendor::add(&mut changes, Path::new(""), Language::TypeScript, mesh)?;
    let folder = sources::folder(application);
    let [file, types] = ["mesh-service.ts", "mesh-events.ts"].map(|it| folder.join(it).to_string_lossy().into_owned());
    changes.create(&file, manifest.code(service));
    let node = manager.as_ref().map_or(&["node"][..], |manager| manager.node);
    let on_tsx = commands(node, &["--import", "tsx", &file]);
    let keys = format!("{on_tsx}{SUBSCRIBERS}types = {}\n", toml::Value::from(types));
    let report = application.write(changes, service, &keys)?;

    let mut packages = vec![format!("sagamesh@file:{tarball}")];
    packages.extend(manifest.missing(&["pg", "zod"])?);
    let has_types = application.has("tsconfig.json");
    let declarations = if has_types { manifest.missing(&["@types/pg"])? } else { Vec::new() };
    let tsx = if manifest.has("tsx") { Vec::new() } else { vec![TSX.to_owned()] };
    if let Some(manager) = &manager {
        let add = |progress: &mut Progress, purpose: &str, is_dev: bool, packages: &[String]| {
            if !packages.is_empty() {
                progress.run(purpose, &manager.add(application, is_dev, packages));
            }
        };
        add(progress, "Install the library, which needs Zod 4", false, &packages);
        add(progress, "Install the types of its driver", true, &declarations);
        let can_compile = has_types && manifest.0["scripts"]["build"].is_string();
        if let Some(compiled) = compile(application, manager, can_compile, progress) {
            let mut changes = Changes::new(&application.root);
            changes.edit(FILE, |text| Ok(text.replace(&on_tsx, &compiled)))?;
            changes.write()?;
        } else if !tsx.is_empty() {
            install_tsx(manager.add(application, false, &tsx), progress);
        }
    } else {
        progress.wait_for(format!(
            "Add these packages with your package manager. `init` cannot tell from your lock files whether that is npm, pnpm\n\
             or Yarn. The library needs Zod 4.\n{}",
            [packages, declarations, tsx].concat().join(" ")
        ));
    }
    let workspace = manager.as_ref().map_or(&application.root, |manager| &manager.workspace);
    library::keep(application, &application.root, &tarball, workspace, progress)?;
    manifest.leave_edits(service, &file, progress);
    Ok(report)
}

/// pnpm fails on an install script that the workspace has not allowed, and only the user may allow one.
fn install_tsx(mut command: Vec<&str>, progress: &mut Progress) {
    const PURPOSE: &str = "Install tsx, with which mesh.toml runs the service's file";
    if command[0] == "pnpm" {
        command.push("--allow-build=esbuild");
        progress.wait_for(format!("{PURPOSE}, and allow the install script of its esbuild:\n{}", command.join(" ")));
    } else {
        progress.run(PURPOSE, &command);
    }
}

/// The keys that run the service's file.
fn commands(node: &[&str], file: &[&str]) -> String {
    command("describe", node, &[file, &["describe"]].concat()) + &command("command", node, file)
}

/// Runs the application's build. If that has compiled the service's file, returns the keys that build and run it.
fn compile(application: &Application, manager: &Manager, has_build: bool, progress: &mut Progress) -> Option<String> {
    if !has_build || !progress.is_running() {
        return None;
    }
    let build = [manager.program, "run", "build"];
    progress.run("Build the application", &build);
    // tsc also writes its output when it reports errors.
    let compiled = sources::only_file(&application.root, "mesh-service.js")?;
    Some(command("build", &build, &[]) + &commands(manager.node, &[&compiled]))
}

impl Manifest {
    fn has(&self, package: &str) -> bool {
        ["dependencies", "devDependencies"].iter().any(|table| !self.0[table][package].is_null())
    }

    /// Those of the packages that the application lacks, at the versions of a new project.
    fn missing(&self, packages: &[&str]) -> anyhow::Result<Vec<String>> {
        let tested: Value = serde_json::from_str(template!("typescript/package/package.json.in"))?;
        let with_version = |name: &&str| {
            let version = tested["dependencies"][name].as_str().or(tested["devDependencies"][name].as_str());
            version.map(|version| format!("{name}@{version}")).with_context(|| format!("no version of {name} is known"))
        };
        packages.iter().filter(|name| !self.has(name)).map(with_version).collect()
    }

    /// The service's file. It has no `await` at its top level, which not every `target` of the compiler allows.
    fn code(&self, service: &str) -> String {
        let is_main = match self.0["type"].as_str() {
            Some("module") => "sagamesh.isMain(import.meta)",
            _ => "require.main === module",
        };
        fill(template!("application/mesh-service.ts.in"), &[("service", service), ("is_main", is_main)])
    }

    /// Adds the steps in which the user edits code or commands.
    fn leave_edits(&self, service: &str, file: &str, progress: &mut Progress) {
        if let Some((_, adapter, guide)) = ADAPTERS.into_iter().find(|(orm, ..)| self.has(orm)) {
            progress.leave(format!(
                "In {file}, replace `postgres` with the adapter of sagamesh/{adapter}; docs/guides/{guide}.md shows it."
            ));
        }
        progress.leave(SET_MIGRATE);
        // An application on NestJS often lists Express or Fastify too.
        if self.has("@nestjs/core") {
            progress.leave(
                "Import `MeshModule.forRoot(service)` of sagamesh/nest into your module; docs/guides/nest.md shows it.",
            );
            progress.leave(SET_COMMAND);
        } else if let Some((framework, mount, add)) = MOUNTS.into_iter().find(|(framework, ..)| self.has(framework)) {
            progress.leave(format!(
                "Import `service` from {file}, and mount it:\nimport {{ {mount} }} from \"sagamesh/{framework}\";\n{add}({mount}(service));"
            ));
            progress.leave(SET_COMMAND);
        } else {
            progress.leave(SERVES_ALONE);
        }
        progress.leave(format!(
            "If your own tests reach a route that publishes, put this into their set-up:\n\
             import {{ prepareDatabase }} from \"sagamesh/testing\";\nawait prepareDatabase(\"{service}\", testDatabaseUrl);"
        ));
    }
}

/// Null if the file is missing, or is not JSON.
fn json_at(path: &Path) -> Value {
    read(path).ok().and_then(|text| serde_json::from_str(&plain(&text)).ok()).unwrap_or_default()
}
