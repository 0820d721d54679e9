//! The files and steps of `init` in an application. Nothing is installed here: `tests/scaffold/existing.rs` of `meshctl` does that.

use std::fs;

use super::progress::output_of;
use super::*;

type Files<'a> = &'a [(&'a str, &'a str)];

const LEDGER: (&str, &str) = ("pyproject.toml", "[project]\nname = \"Our-Ledger\"\ndependencies = []\n");

/// A repository in one of whose folders `init` has run.
struct Adopted {
    repository: tempfile::TempDir,
    root: PathBuf,
    steps: String,
}

impl Adopted {
    fn new(files: Files<'_>) -> Self {
        Self::in_folder("", files).unwrap()
    }

    fn in_folder(folder: &str, files: Files<'_>) -> anyhow::Result<Self> {
        let repository = tempfile::Builder::new().prefix("shop").tempdir()?;
        output_of(repository.path(), "git", &["init", "--quiet"]).unwrap();
        for (name, text) in files {
            let path = repository.path().join(name);
            fs::create_dir_all(path.parent().unwrap())?;
            fs::write(path, text)?;
        }
        let root = repository.path().join(folder);
        let mesh = concat!(env!("CARGO_MANIFEST_DIR"), "/../..").to_owned();
        let options = Options { service: service::parse_name("shop").ok(), mesh: Some(mesh), runs: false };
        let (report, _) = Application::in_folder(&root, None)?.unwrap().adopted(options)?;
        Ok(Self { repository, root, steps: report.next })
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.root.join(file)).unwrap()
    }

    /// A key of the service, with spaces between the words of a command.
    fn key(&self, key: &str) -> Option<String> {
        let file: toml::Table = self.read(FILE).parse().unwrap();
        let value = file["services"]["shop"].get(key)?;
        let words = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        Some(Vec::from_iter(words.iter().filter_map(toml::Value::as_str)).join(" "))
    }

    #[track_caller]
    fn assert_step(&self, text: &str) {
        assert!(self.steps.contains(text), "no `{text}` in:\n{}", self.steps);
    }
}

#[test]
fn only_the_package_manager_that_the_repository_names_is_printed() {
    let plain = ("package.json", "{}");
    let cases: [(Files<'_>, &str); 8] = [
        (&[("app/package-lock.json", "")], "npm install sagamesh@file:vendor/"),
        (&[("app/yarn.lock", "")], "yarn add sagamesh@file:vendor/"),
        (&[("pnpm-workspace.yaml", ""), ("pnpm-lock.yaml", "")], "pnpm add sagamesh@file:vendor/"),
        (&[("package.json", r#"{"workspaces": ["app"], "packageManager": "yarn@4.0.0"}"#)], "yarn add sagamesh"),
        (&[], "cannot tell"),
        (&[("app/bun.lock", "")], "cannot tell"),
        (&[("app/yarn.lock", ""), ("app/package-lock.json", "")], "cannot tell"),
        // That lock file is another package's.
        (&[plain, ("yarn.lock", "")], "cannot tell"),
    ];
    for (files, step) in cases {
        let adopted = Adopted::in_folder("app", &[files, &[("app/package.json", "{}")]].concat()).unwrap();
        adopted.assert_step(step);
        assert_eq!(adopted.steps.contains(" npm install"), step.starts_with("npm"), "{}", adopted.steps);
    }
}

#[test]
fn the_service_and_its_types_are_among_the_compiled_sources() {
    let config = ("tsconfig.json", r#"{"compilerOptions": {"rootDir": "./server/"}}"#);
    let adopted = Adopted::new(&[("package.json", "{}"), config, ("src/page.tsx", "")]);
    assert_eq!(adopted.key("types").unwrap(), "server/mesh-events.ts");
    assert!(adopted.read("server/mesh-service.ts").contains(r#"service("shop""#));
}

#[test]
fn an_application_on_nest_is_sent_to_its_guide_and_its_migrations_are_asked_for() {
    let manifest = r#"{"dependencies": {"@nestjs/core": "11", "express": "5", "typeorm": "0.3", "knex": "3"}}"#;
    let adopted = Adopted::new(&[("package.json", manifest)]);
    for step in ["MeshModule.forRoot(service)", "sagamesh/typeorm; docs/guides/nest.md", "set `migrate`"] {
        adopted.assert_step(step);
    }
    assert!(!adopted.steps.contains("sagamesh/express"));
    assert_eq!(adopted.key("migrate"), None);
}

#[test]
fn python_and_its_migrations_are_those_that_the_repository_shows() {
    let flask = ("requirements.txt", "\u{feff}Flask\r\nFlask-Migrate\r\n");
    let cases: [(Files<'_>, Option<&str>); 5] = [
        (
            &[LEDGER, ("uv.lock", ""), ("alembic.ini", "")],
            Some("uv run --no-sync python -m sagamesh.alembic upgrade head"),
        ),
        (&[LEDGER, ("poetry.lock", ""), ("manage.py", "")], Some("poetry run python manage.py migrate")),
        (&[flask, ("migrations/alembic.ini", "")], Some("python3 -m sagamesh.alembic flask db upgrade")),
        (&[flask, ("venv/bin/python", ""), ("manage.py", "")], Some("venv/bin/python manage.py migrate")),
        (&[LEDGER, ("migrations/alembic.ini", "")], None),
    ];
    for (files, migrate) in cases {
        let adopted = Adopted::new(files);
        assert_eq!(adopted.key("migrate").as_deref(), migrate);
        assert_eq!(adopted.steps.contains("set `migrate`"), migrate.is_none());
        assert!(!adopted.read(FILE).contains("runserver"));
    }
}

#[test]
fn new_code_of_a_service_in_django_goes_into_the_module_that_manage_py_imports() {
    let adopted = Adopted::new(&[("requirements.txt", "django\n"), ("manage.py", "")]);
    let project = project::Project::load(&adopted.root).unwrap();
    let code = crate::generate::library::Code::of(&project, "shop").unwrap().unwrap();
    assert_eq!(code.file.file_name().unwrap(), "mesh_service.py");
}

#[test]
fn flask_migrate_means_sqlalchemy_also_before_the_first_migration() {
    let adopted = Adopted::new(&[("requirements.txt", "flask\nflask_migrate\n")]);
    assert!(adopted.read("mesh_service.py").contains("SQLAlchemy()"));
    adopted.assert_step("[sqlalchemy,server]");
    adopted.assert_step("set `migrate`");
}

#[test]
fn setuptools_is_told_the_package_only_if_it_had_to_find_it() {
    let package = ("our_ledger/__init__.py", "");
    let flat = Adopted::new(&[LEDGER, package]);
    let setting = "\n[tool.setuptools.packages.find]\ninclude = [\"our_ledger\", \"our_ledger.*\"]\n";
    assert_eq!(flat.read("pyproject.toml"), format!("{}{setting}", LEDGER.1));
    assert_eq!(flat.key("command").unwrap(), "python3 -m our_ledger.mesh_service");
    assert_eq!(flat.key("types").unwrap(), "our_ledger/mesh_events.py");

    Adopted::new(&[LEDGER, ("books.py", "")]).assert_step("If setuptools builds your application");

    let others: [Files<'_>; 3] = [
        &[LEDGER, ("src/our_ledger/__init__.py", "")],
        &[LEDGER, package, ("setup.py", "setup(packages=find_packages())")],
        &[LEDGER, package, ("uv.lock", "")],
    ];
    for files in others {
        let adopted = Adopted::new(files);
        assert_eq!(adopted.read("pyproject.toml"), LEDGER.1);
        assert!(!adopted.steps.contains("setuptools"));
    }
}

#[test]
fn poetry_gets_a_relative_path_in_either_of_its_formats() {
    let older = "[tool.poetry]\nname = \"shop\"\n\n[tool.poetry.dependencies]\npython = \"^3.11\"\n";
    for (manifest, extras) in [(older, r#"extras = ["psycopg", "server"]"#), (LEDGER.1, "sagamesh[psycopg,server]")] {
        let edited = Adopted::new(&[("pyproject.toml", manifest), ("poetry.lock", "")]).read("pyproject.toml");
        assert!(edited.contains("sagamesh = { path = \"vendor/sagamesh-") && edited.contains(extras), "{edited}");
    }
}

#[test]
fn a_commit_has_the_library_and_nothing_else_that_was_ignored() {
    for ignored in ["vendor/", "vendor", "/vendor/*", "*.whl\n*.php", "!keep\nvendor/"] {
        let adopted = Adopted::new(&[LEDGER, (".gitignore", ignored), ("vendor/other.php", "")]);
        let untracked = ["ls-files", "--others", "--exclude-standard", "vendor"];
        let listed = output_of(adopted.repository.path(), "git", &untracked).unwrap();
        assert!(listed.starts_with("vendor/sagamesh-") && listed.lines().count() == 1, "{ignored}: {listed}");
        assert!(!adopted.steps.contains("Git ignores"));
    }
    Adopted::new(&[LEDGER, ("vendor/.gitignore", "*")]).assert_step("Git ignores vendor/sagamesh-");
    Adopted::new(&[LEDGER, (".gitignore", "nats")]).assert_step("Git ignores nats");
}

#[test]
fn a_dockerfile_is_given_the_line_that_copies_the_library() {
    Adopted::new(&[LEDGER, ("Dockerfile", "")]).assert_step("COPY vendor/ vendor/");
    let workspace =
        [("pnpm-workspace.yaml", ""), ("pnpm-lock.yaml", ""), ("api.Dockerfile", ""), ("api/package.json", "{}")];
    let adopted = Adopted::in_folder("api", &workspace).unwrap();
    adopted.assert_step("If ../api.Dockerfile installs");
    adopted.assert_step("COPY api/vendor/ api/vendor/");
}

#[test]
fn a_member_of_a_cargo_workspace_is_read_with_what_it_inherits() {
    let adopt = |folder: &str, sqlx: &str, programs: &[&str]| {
        let workspace = format!("[workspace]\nmembers = ['api']\ndependencies.sqlx = '{sqlx}'\n");
        let member = "[package]\nname = 'api'\nedition = '2024'\n[dependencies]\nsqlx.workspace = true\n";
        let mut files = vec![("Cargo.toml", workspace.as_str()), ("api/Cargo.toml", member)];
        files.extend(programs.iter().map(|file| (*file, "")));
        Adopted::in_folder(folder, &files)
    };
    let current = adopt("api", "0.9", &["api/src/bin/server.rs"]).unwrap();
    assert_eq!(current.key("bin").unwrap(), "server");
    assert!(!current.steps.contains("Use sqlx"));
    adopt("api", "0.8", &["api/src/main.rs"]).unwrap().assert_step("1. Use sqlx 0.9");

    let refusal = |folder: &str| adopt(folder, "0.9", &["api/src/main.rs", "api/src/bin/seed.rs"]).err().unwrap();
    assert!(refusal("api").to_string().contains("has the binaries api, seed"));
    assert!(refusal("").to_string().contains("is a workspace's"));
}
