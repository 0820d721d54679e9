//! Adopts an application in Python.

mod installer;
mod packaging;

use std::path::Path;

use cli_base::outcome::Failure;
use project::language::Language;

use super::progress::Progress;
use super::{Application, SERVES_ALONE, SET_COMMAND, SET_MIGRATE, SUBSCRIBERS, command, library};
use crate::generate::changes::{Changes, Report};
use crate::generate::library::vendor;
use crate::generate::{fill, template};
use installer::Manager;
use packaging::{Package, Pyproject};

const MIGRATE_OURS: &str = "Have Alembic's env.py connect to this address, or `meshctl` migrates your usual database:\n\
    engine_url(os.environ.get(\"MESH_MIGRATION_DATABASE_URL\"))";

/// The part of the adoption that depends on the web framework and the ORM.
struct Service {
    code: String,
    /// The library's extras.
    extras: [&'static str; 2],
    /// The commands in `mesh.toml`.
    keys: String,
    steps: Vec<String>,
}

pub(super) fn adopt(
    application: &Application,
    name: &str,
    mesh: Option<&str>,
    progress: &mut Progress,
) -> anyhow::Result<Report> {
    let pyproject = Pyproject::in_folder(&application.root)?;
    if pyproject.is_uv_workspace() && pyproject.name().is_none() {
        return Err(Failure::usage(
            "this pyproject.toml is a workspace's: run `meshctl init` in the folder of the application",
        ));
    }
    let manager = Manager::of(application);
    let python = manager.python();
    let mut changes = Changes::new(&application.root);

    // Inside the application's package, the service is part of whatever is built from it.
    let package = Package::of(application, &pyproject);
    let is_django = application.has("manage.py");
    let home = package.as_ref().filter(|_| !is_django);
    let folder = home.map_or(Path::new(""), |package| &package.folder);
    let module = home.map_or_else(|| "mesh_service".to_owned(), |package| format!("{}.mesh_service", package.name));
    let service =
        if is_django { with_django(name, &python) } else { without_django(application, name, &python, &module) };
    changes.create(folder.join("mesh_service.py"), service.code);
    let types = toml::Value::from(&*folder.join("mesh_events.py").to_string_lossy());

    // The members of a uv workspace can have only one file of a library between them.
    let workspace = manager.workspace(application);
    let wheel = vendor::file(Language::Python, mesh)?;
    let file = format!("vendor/{}", wheel.name);
    let path = library::relative(&application.root, &workspace.join(&file));
    if !workspace.join(&file).exists() {
        changes.create_binary(&path, wheel.bytes);
    }
    if manager == Manager::Poetry {
        changes.edit(packaging::FILE, |text| packaging::with_library_for_poetry(text, &path, service.extras))?;
    }
    let is_built = pyproject.has_build_system() || !manager.has_lock_file();
    let naming_step = if is_built {
        packaging::name_packages(application, &pyproject, package.as_ref(), &mut changes)?
    } else {
        None
    };

    let report = application.write(changes, name, &format!("{}{SUBSCRIBERS}types = {types}\n", service.keys))?;
    manager.install(application, &path, service.extras, progress)?;
    library::keep(application, workspace, &file, workspace, progress)?;
    naming_step.into_iter().chain(service.steps).for_each(|step| progress.leave(step));
    Ok(report)
}

fn with_django(name: &str, python: &[&str]) -> Service {
    let keys = [
        command("describe", python, &["manage.py", "shell", "-c", "from mesh_service import service; service.main()"]),
        command("migrate", python, &["manage.py", "migrate"]),
        command("command", python, &["manage.py", "shell", "-c", "from mesh_service import serve; serve()"]),
    ];
    let steps = [
        "In your settings:\nfrom sagamesh.django import database_settings\nDATABASES = {\"default\": database_settings()}\n\
         ALLOWED_HOSTS += [\"127.0.0.1\"]",
        "At the end of your root urls.py:\nfrom sagamesh.django import urls\nfrom mesh_service import service\n\
         urlpatterns += urls(service)",
        "`command` in mesh.toml serves your site with uvicorn. To keep your own server, name it there, listening on $MESH_LISTEN.",
    ];
    Service {
        code: fill(template!("application/mesh_service_django.py.in"), &[("service", name)]),
        extras: ["django", "server"],
        keys: keys.concat(),
        steps: steps.map(str::to_owned).into(),
    }
}

fn without_django(application: &Application, name: &str, python: &[&str], module: &str) -> Service {
    let has_alembic = application.has("alembic.ini");
    // Flask-Migrate brings SQLAlchemy along, also before the application has its first migration.
    let needs_flask_migrate = application.manifests.to_lowercase().replace('_', "-").contains("flask-migrate");
    let has_flask_migrate = needs_flask_migrate && application.has("migrations/alembic.ini");
    let has_sqlalchemy = has_alembic || needs_flask_migrate || application.mentions("sqlalchemy");
    let (extra, adapter) = if has_sqlalchemy { ("sqlalchemy", "SQLAlchemy") } else { ("psycopg", "Psycopg") };

    let mut steps = Vec::new();
    if has_sqlalchemy {
        steps.push(
            "Connect your engine to this address, and pass the engine to SQLAlchemy(...) in mesh_service.py:\n\
             from sagamesh.sqlalchemy import engine_url\nengine = create_engine(engine_url())"
                .to_owned(),
        );
    }
    let mut keys = command("describe", python, &["-m", module, "describe"]);
    // Unlike Alembic itself, `sagamesh.alembic` lets an older build start after a rollback.
    if has_alembic {
        keys += &command("migrate", python, &["-m", "sagamesh.alembic", "upgrade", "head"]);
        steps.push(MIGRATE_OURS.to_owned());
    } else if has_flask_migrate {
        keys += &command("migrate", python, &["-m", "sagamesh.alembic", "flask", "db", "upgrade"]);
        steps.push(
            "`migrate` in mesh.toml runs `flask db upgrade`. If your `flask` needs `--app`, add it there.".to_owned(),
        );
    } else {
        steps.push(SET_MIGRATE.to_owned());
    }
    keys += &command("command", python, &["-m", module]);
    if let Some(framework) = ["fastapi", "flask"].into_iter().find(|it| application.mentions(it)) {
        steps.push(format!(
            "Mount the service:\nfrom sagamesh.{framework} import mount\nfrom {module} import service\nmount(app, service)"
        ));
        steps.push(SET_COMMAND.to_owned());
    } else {
        steps.push(SERVES_ALONE.to_owned());
    }
    let values = [("service", name), ("module", extra), ("adapter", adapter)];
    Service { code: fill(template!("application/mesh_service.py.in"), &values), extras: [extra, "server"], keys, steps }
}
