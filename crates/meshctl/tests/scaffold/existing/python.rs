//! Applications in Python.

use std::fs;
use std::os::unix::fs::symlink;

use rig::Project;
use sagamesh_testkit::install;

use super::{adopt, code_of_step, member, publishes_in_its_own_test, repository, sell, shell};

const UV: &str = "uv==0.14.1";
const POETRY: &str = "poetry==2.5.4";

const HANDLERS: &str = r#"
from sagamesh import Event
class Sold(Event, service="store", key="sale", entry=True, end=True):
    sale: str
till = service.publisher("till", Sold)
@service.operation("POST /sales/{sale}")
def sell(tx: Tx[Sold], sale: str) -> str:
    tx.publish(Sold(sale=sale))
    return sale
@service.subscriber()
def note(tx: Tx, event: Sold) -> None: ...
"#;

const FLASK_APP: &str = r#"from flask import Flask
from flask_migrate import Migrate
from flask_sqlalchemy import SQLAlchemy
app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite://"
Migrate(app, SQLAlchemy(app))
"#;

const PUBLISHING_TEST: &str = r#"import os
from sagamesh.sqlalchemy import engine_url
from sagamesh.testing import prepare_database
from sqlalchemy import create_engine
from sqlalchemy.orm import Session
from store.mesh_service import Sold, till
def test_a_sale():
    url = os.environ["TEST_DATABASE_URL"]
    prepare_database("store", url)
    with Session(create_engine(engine_url(url))) as db, db.begin(), till.within(db) as tx:
        tx.publish(Sold(sale="s1"))
"#;

fn manifest(name: &str, dependencies: &str, rest: &str) -> String {
    format!(
        "[project]\nname = \"{name}\"\nversion = \"1.0\"\nrequires-python = \">=3.11,<4\"\ndependencies = [{dependencies}]\n{rest}"
    )
}

/// A test of `unittest` that imports a module.
fn importing(module: &str) -> String {
    format!("import unittest\nclass Test(unittest.TestCase):\n    def test_it(self):\n        import {module}\n")
}

async fn add_uv(project: &Project) {
    let bin = project.home.path().join("bin");
    fs::create_dir(&bin).unwrap();
    symlink(install::python_packages(UV).await.unwrap().join("bin/uv"), bin.join("uv")).unwrap();
}

#[tokio::test]
async fn a_flat_project_of_setuptools_on_flask() {
    let project = repository(&[
        ("pyproject.toml", &manifest("store", r#""Flask", "Flask-Migrate", "pytest""#, "")),
        ("store/__init__.py", ""),
        ("store/web.py", FLASK_APP),
        ("tests/test_store.py", &importing("store.web")),
        ("docs/index.md", "Ours"),
        (".gitignore", ".venv\n*.egg-info\n__pycache__\nbuild/\nvendor/\n"),
    ])
    .env("FLASK_APP", "store.web");
    shell(&project, "git init --quiet; python3 -m venv .venv").await;
    let printed = adopt(&project, "store", ".venv/bin/pip install --quiet -e .; .venv/bin/pytest").await;

    shell(&project, ".venv/bin/flask db init").await;
    let migrate = r#"migrate = [".venv/bin/python", "-m", "sagamesh.alembic", "flask", "db", "upgrade"]"#;
    project.replace("mesh.toml", "command =", &format!("{migrate}\ncommand ="));
    let mount = code_of_step(&printed, "Mount the service:");
    let connected = FLASK_APP.replace(r#""sqlite://""#, "engine_url()");
    project.write("store/web.py", &format!("from sagamesh.sqlalchemy import engine_url\n{connected}{mount}"));
    let server = r#"["sh", "-c", "exec .venv/bin/flask run --port ${MESH_LISTEN#*:}"]"#;
    project.replace("mesh.toml", r#"[".venv/bin/python", "-m", "store.mesh_service"]"#, server);
    let handlers = format!("from sagamesh.sqlalchemy import Tx{HANDLERS}if __name__");
    project.replace("store/mesh_service.py", "if __name__", &handlers);
    for (name, after) in [("one", "None"), ("two", "'one'")] {
        let revision = format!("revision, down_revision = '{name}', {after}\ndef upgrade(): pass\n");
        project.write(&format!("migrations/versions/{name}.py"), &revision);
    }
    let dev = sell(&project).await;
    rig::until(&dev.database("store").await, "select version_num from alembic_version", "two").await;

    let url = dev.processes("store").remove(0).database_url.unwrap();
    let older_build = "mv migrations/versions/two.py ..; .venv/bin/python -m sagamesh.alembic flask db upgrade";
    let migrated = shell(&project.clone().env("MESH_DATABASE_URL", url), older_build).await;
    assert!(migrated.contains("A later build has migrated"), "{migrated}");
    dev.shutdown().await;

    project.write("tests/test_sale.py", PUBLISHING_TEST);
    publishes_in_its_own_test(&project, ".venv/bin/pytest tests/test_sale.py").await;
}

#[tokio::test]
async fn a_site_on_django_under_poetry() {
    let project = repository(&[
        ("pyproject.toml", &manifest("store", r#""django>=5.2,<6""#, "[tool.poetry]\npackage-mode = false\n")),
        ("test_store.py", &importing("website.urls")),
        ("contracts/lease.txt", "Ours"),
        (".gitignore", "__pycache__\n*.whl\n"),
    ]);
    let home = project.home.path().to_owned();
    let project = project
        .env("UV_TOOL_DIR", home.join("tools"))
        .env("UV_TOOL_BIN_DIR", home.join("bin"))
        .env("POETRY_VIRTUALENVS_PATH", home.join("environments"))
        .env("POETRY_KEYRING_ENABLED", "false");
    add_uv(&project).await;
    shell(&project, &format!("git init --quiet; uv tool install --quiet {POETRY}; poetry install")).await;
    shell(&project, "poetry run django-admin startproject website .").await;
    let printed = adopt(&project, "store", "poetry install; poetry run python manage.py test").await;

    for (file, step) in [("website/settings.py", "In your settings:"), ("website/urls.py", "your root urls.py:")] {
        project.write(file, &(project.read(file) + &code_of_step(&printed, step)));
    }
    project.replace("website/settings.py", "'django.middleware.csrf.CsrfViewMiddleware',", "");
    project.replace("mesh_service.py", "def serve", &format!("from sagamesh.django import Tx{HANDLERS}def serve"));
    sell(&project).await.shutdown().await;
    assert_eq!(project.read("contracts/lease.txt"), "Ours");
}

#[tokio::test]
async fn two_members_of_a_uv_workspace() {
    let built = "[build-system]\nrequires = [\"uv_build\"]\nbuild-backend = \"uv_build\"\n";
    let workspace = repository(&[
        ("pyproject.toml", "[tool.uv.workspace]\nmembers = [\"apps/*\"]\n"),
        ("apps/till/pyproject.toml", &manifest("till", "", built)),
        ("apps/till/src/till/__init__.py", ""),
        ("apps/till/test_till.py", &importing("till")),
        ("apps/ledger/pyproject.toml", &manifest("ledger", "", "")),
        ("apps/ledger/books.py", ""),
        ("apps/ledger/test_books.py", &importing("books")),
        (".gitignore", "__pycache__\n/vendor\n"),
    ]);
    add_uv(&workspace).await;
    shell(&workspace, "git init --quiet; uv lock").await;
    assert!(workspace.expect(2, "init .").await.err.contains("is a workspace's"));
    for name in ["till", "ledger"] {
        let check = "uv sync --locked --all-packages; uv run python -m unittest";
        adopt(&member(&workspace, &format!("apps/{name}")), name, check).await;
    }
}
