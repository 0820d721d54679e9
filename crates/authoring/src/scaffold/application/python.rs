//! Adopts an application in Python.

use std::path::Path;

use project::language::Language;

use super::{Adoption, Application, command};
use crate::scaffold::changes::Changes;
use crate::scaffold::library::vendor;
use crate::scaffold::{fill, template};

const GENERATED: &str = "subscribers = \"generated/subscribers.toml\"\ntypes = \"generated/events.py\"\n";

pub(super) fn adopt(
    application: &Application,
    changes: &mut Changes,
    service: &str,
    mesh: Option<&str>,
) -> anyhow::Result<Adoption> {
    let library = vendor::add(changes, Path::new(""), Language::Python, mesh)?;
    let python =
        [".venv/bin/python", "venv/bin/python"].into_iter().find(|it| application.has(it)).unwrap_or("python3");
    let (module, adapter, Adoption { keys, mut steps }) = if application.has("manage.py") {
        ("django", "Django", with_django(python))
    } else if application.mentions("sqlalchemy") {
        ("sqlalchemy", "SQLAlchemy", without_django(application, python))
    } else {
        ("psycopg", "Psycopg", without_django(application, python))
    };
    let values = [("service", service), ("module", module), ("adapter", adapter)];
    changes.create("mesh_service.py", fill(template!("application/mesh_service.py.in"), &values));
    let extras = if module == "django" { module.to_owned() } else { format!("{module},server") };
    steps.insert(0, format!("Add the library to your dependencies, and install it:\n./{library}[{extras}]"));
    Ok(Adoption { keys: keys + GENERATED, steps })
}

fn with_django(python: &str) -> Adoption {
    let keys = [
        command("describe", &[python, "manage.py", "shell", "-c", "from mesh_service import mesh; mesh.main()"]),
        command("migrate", &[python, "manage.py", "migrate"]),
        command("command", &["sh", "-c", &format!("exec {python} manage.py runserver --noreload $MESH_LISTEN")]),
    ];
    let steps = [
        "In your settings:\nfrom sagamesh.django import database_settings\nDATABASES = {\"default\": database_settings()}\n\
         ALLOWED_HOSTS += [\"127.0.0.1\"]",
        "At the end of your root urls.py:\nfrom sagamesh.django import urls\nfrom mesh_service import mesh\n\
         urlpatterns += urls(mesh)",
    ];
    Adoption { keys: keys.concat(), steps: steps.map(str::to_owned).into() }
}

fn without_django(application: &Application, python: &str) -> Adoption {
    let mut keys = command("describe", &[python, "-m", "mesh_service", "describe"]);
    if application.has("alembic.ini") {
        keys += &command("migrate", &[python, "-m", "alembic", "upgrade", "head"]);
    }
    keys += &command("command", &[python, "-m", "mesh_service"]);
    let mut steps = Vec::new();
    if application.mentions("sqlalchemy") {
        steps.push(
            "Make your engine from MESH_DATABASE_URL, and pass it to SQLAlchemy(...) in mesh_service.py. This needs SQLAlchemy 2:\n\
             from sagamesh.sqlalchemy import engine_url\nengine = create_engine(engine_url())"
                .to_owned(),
        );
    }
    if let Some(framework) = ["fastapi", "flask"].into_iter().find(|it| application.mentions(it)) {
        steps.push(format!(
            "Mount the service:\nfrom sagamesh.{framework} import mount\nfrom mesh_service import mesh\nmount(app, mesh)"
        ));
        steps.push("Set `command` in mesh.toml to your server, listening on $MESH_LISTEN.".to_owned());
    }
    Adoption { keys, steps }
}
