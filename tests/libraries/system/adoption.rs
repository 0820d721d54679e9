//! Runs `init` in an application that exists already, and then takes the steps that it prints.

use std::os::unix::fs::symlink;

use rig::{Dev, Project, until};
use serde_json::json;

use crate::suite::language::{add_to_python_path, empty_project};

/// Returns what `init` has printed. The application's own files stay as they are.
async fn adopt(project: &Project, files: &[(&str, &str)]) -> String {
    files.iter().for_each(|(name, text)| project.write(name, text));
    let printed = project.expect(0, "init . --service store").await.out;
    assert!(files.iter().all(|(name, text)| project.read(name) == *text));
    assert!(project.expect(2, "init .").await.err.contains("has a mesh.toml already"));
    printed
}

/// Adds an event and a subscriber to the service's one file, and checks that a request reaches the subscriber.
async fn sell(project: &Project) {
    project.expect(0, "sync").await;
    let warnings = project.expect(0, "contracts check").await.printed();
    assert_eq!(warnings.matches("is not described").count(), 1, "{warnings}");
    let dev = Dev::start(project, "dev --without observer").await;
    dev.post("store", "/sales/s1", json!({})).await;
    until(&dev.database("store").await, "select count(*) from mesh.inbox", 1).await;
    dev.shutdown().await;
}

#[tokio::test]
async fn a_flask_application_is_adopted() {
    let mut project = empty_project().await;
    let app = "from flask import Flask\napp = Flask(__name__)\n";
    let files = [
        ("app.py", app),
        ("requirements.txt", "\u{feff}Flask\r\nSQLAlchemy>=2\r\n"),
        ("README.md", "Ours"),
        ("contracts/lease.txt", "Ours"),
    ];
    let printed = adopt(&project, &files).await;
    assert!(printed.contains("./vendor/sagamesh[sqlalchemy,server]"), "{printed}");
    let library = project.root.join("vendor/sagamesh/src");
    add_to_python_path(&mut project, library);
    let mount = printed.lines().skip_while(|line| !line.ends_with("Mount the service:")).skip(1).take(3);
    project.write("app.py", &mount.fold(app.to_owned(), |code, line| code + line.trim() + "\n"));
    let server = r#"["sh", "-c", "exec python3 -m flask run --port ${MESH_LISTEN#*:}"]"#;
    project.replace("mesh.toml", r#"command = ["python3", "-m", "mesh_service"]"#, &format!("command = {server}"));
    let handlers = r#"
from uuid import UUID
from sagamesh import Event
from sagamesh.sqlalchemy import Tx
class Sold(Event, service="store", key="sale", entry=True, end=True):
    sale: str
    till: UUID | None = None
@mesh.operation("POST /sales/{sale}")
def sell(tx: Tx[Sold], sale: str) -> str:
    tx.publish(Sold(sale=sale))
    return sale
@mesh.subscriber()
def note(tx: Tx, event: Sold) -> None: ...
if __name__"#;
    project.replace("mesh_service.py", "\nif __name__", handlers);
    sell(&project).await;
    assert_eq!(project.read("contracts/lease.txt"), "Ours");
}

#[tokio::test]
async fn an_express_application_in_commonjs_is_adopted() {
    let project = empty_project().await;
    let server = "const app = require('express')();\n//MOUNT\napp.listen(process.env.MESH_LISTEN.split(':')[1]);\n";
    let files = [("src/server.ts", server), ("package.json", r#"{"dependencies": {"express": "5", "pg": "8"}}"#)];
    let printed = adopt(&project, &files).await;
    assert!(printed.contains("npm install ./vendor/sagamesh tsx zod\n"), "{printed}");
    std::fs::create_dir(project.root.join("node_modules")).unwrap();
    symlink("../vendor/sagamesh", project.root.join("node_modules/sagamesh")).unwrap();
    let mount = printed.lines().skip_while(|line| !line.ends_with("and mount it:")).skip(1).take(2);
    project.replace(
        "src/server.ts",
        "//MOUNT",
        &mount.fold("import { mesh } from './mesh-service';".to_owned(), |code, line| code + line),
    );
    project.replace("mesh.toml", r#""tsx", "src/mesh-service.ts"]"#, r#""tsx", "src/server.ts"]"#);
    let handlers = r#"
import { event } from "sagamesh";
import { z } from "zod";
const Sold = event("store.sold", z.object({ sale: z.string(), till: z.uuid().optional() }), { key: "sale", entry: true, end: true });
mesh.operation("POST /sales/{sale}", z.object({}), { publishes: [Sold] }, (tx, _, { sale }) => (tx.publish(Sold, { sale }), sale));
mesh.subscriber("note", Sold, {}, async () => {});
if (require.main"#;
    project.replace("src/mesh-service.ts", "\nif (require.main", handlers);
    sell(&project).await;
}
