//! Tests `init` and `new` in TypeScript and Python, without installing anything. The program `scaffold` runs what they write.

use rig::{Project, checkout};

use super::described::files;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[tokio::test]
async fn a_package_gets_its_library_from_a_release_or_from_meshctl_and_never_by_name() {
    let project = Project::without_cargo();
    let wheel = format!("sagamesh-{VERSION}-py3-none-any.whl");
    project.write(&format!("release/{wheel}"), "packed");
    project.expect(0, "init a --language python --mesh release --no-sync").await;
    assert_eq!(project.read(&format!("a/vendor/{wheel}")), "packed");
    assert_eq!(project.read("a/requirements.txt").lines().next(), Some(&*format!("./vendor/{wheel}")));
    assert!(project.read("a/.gitattributes").contains("/generated/** linguist-generated"));
    project.expect(2, "init b --language typescript --mesh release --no-sync").await;
    assert!(!project.root.join("b").exists());

    project.expect(0, "init b --language typescript --no-sync").await;
    let index = std::fs::read_to_string(checkout("libraries/typescript/src/index.ts")).unwrap();
    assert_eq!(project.read("b/vendor/sagamesh/src/index.ts"), format!("// @ts-nocheck\n{index}"));
    assert!(!project.read("b/vendor/sagamesh/package.json").contains("devDependencies"));
    assert!(project.read("b/package.json").contains(r#""sagamesh": "file:vendor/sagamesh""#));
}

#[tokio::test]
async fn new_keeps_how_a_file_is_saved_and_changes_nothing_when_it_refuses() {
    for (language, file, call) in
        [("typescript", "cars.ts", "if (isMain("), ("python", "services/cars.py", "if __name__")]
    {
        let project = Project::without_cargo();
        let mesh = checkout("").display().to_string();
        project.expect(0, &format!("init . --language {language} --service trips --mesh {mesh} --no-sync")).await;
        project.expect(0, "new service cars --no-sync").await;
        project.write(file, &format!("\u{feff}{}", project.read(file).replace('\n', "\r\n")));
        project.expect(0, "new event CarBooked --service cars --no-sync").await;
        project.expect(0, "new subscriber note --service cars --on rooms.car_booked --key code --no-sync").await;
        let code = project.read(file);
        assert!(code.starts_with('\u{feff}') && !code.replace("\r\n", "").contains('\n'), "{code:?}");
        let (before, after) = code.split_once(call).unwrap();
        assert!(before.contains("CarBooked as RoomsCarBooked") && !after.contains("subscriber"), "{code}");

        let before = files(&project.root);
        for (line, problem) in [
            ("event car-booked --service trips", "has a `CarBooked` already"),
            ("event Field --service cars", "has a meaning in the generated code"),
            ("event Moved --service cars --key a-b", "cannot name a key"),
            ("subscriber other --service cars --on Nothing", "has no event `Nothing`"),
            ("service bikes --no-database", "is for Rust"),
            ("service bikes --mesh .", "names Sagamesh already"),
        ] {
            let refusal = project.expect(2, &format!("new {line} --no-sync")).await.err;
            assert!(refusal.contains(problem) && files(&project.root) == before, "{language}, {line}: {refusal}");
        }
    }
}

#[tokio::test]
async fn env_files_stay_out_of_git_and_of_images_in_every_language() {
    let project = Project::without_cargo();
    let mesh = checkout("").display().to_string();
    for language in ["rust", "typescript", "python"] {
        project.expect(0, &format!("init {language} --language {language} --mesh {mesh} --no-sync")).await;
        for file in [".gitignore", ".dockerignore"] {
            let patterns = project.read(&format!("{language}/{file}"));
            assert!(patterns.contains("**/.env\n**/.env.*\n"), "{language}/{file}: {patterns}");
        }
    }
}

#[tokio::test]
async fn new_follows_a_package_that_has_moved_into_src() {
    let project = Project::without_cargo();
    project.expect(0, "init . --language python --service trips --no-sync").await;
    std::fs::create_dir_all(project.root.join("src/travel")).unwrap();
    for moved in ["events.py", "services"] {
        std::fs::rename(project.root.join(moved), project.root.join("src/travel").join(moved)).unwrap();
    }
    let refusal = project.expect(2, "new event Moved --service trips --no-sync").await.err;
    assert!(refusal.contains("the module services.trips is neither"), "{refusal}");

    project.write("mesh.toml", &project.read("mesh.toml").replace("\"services.", "\"travel.services."));
    project.expect(0, "new subscriber note --service trips --on rooms.booked --key code --no-sync").await;
    assert!(project.read("src/travel/services/trips.py").contains("from generated.events import Booked"));
    assert!(project.read("tests/test_trips_note.py").contains("from travel.services.trips import mesh"));

    project.expect(0, "new service cars --on rooms.booked --key code --no-sync").await;
    let code = project.read("src/travel/services/cars.py");
    for text in ["from travel import events", "from travel.events import NoteTaken", "src/travel/services/cars.sql"] {
        assert!(code.contains(text), "{text}: {code}");
    }
    assert!(project.read("mesh.toml").contains(r#""-m", "travel.services.cars""#));
    assert!(project.read("src/travel/events.py").contains("class NoteTaken"));
}
