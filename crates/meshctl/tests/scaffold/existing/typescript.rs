//! Applications in TypeScript.

use std::fs;
use std::os::unix::fs::symlink;

use rig::Project;
use sagamesh_testkit::install;
use serde_json::json;

use super::{adopt, code_of_step, member, publishes_in_its_own_test, repository, sell, shell};

const PNPM: &str = "pnpm@12.32.0";
const YARN_VERSION: &str = "4.19.0";
const IGNORED: (&str, &str) = (".gitignore", "node_modules\ndist\n*.tgz\n");

const SERVER: &str = r#"import express from "express";
export const app = express();
//MOUNT
if (require.main === module) app.listen(Number(process.env.MESH_LISTEN?.split(":")[1]), "127.0.0.1");
"#;

const HANDLERS: &str = r#"
import { event } from "sagamesh";
import { z } from "zod";
export * from "./mesh-events";
export const Sold = event("store.sold", z.object({ sale: z.string() }), { key: "sale", entry: true, end: true });
export const till = service.publisher("till", [Sold]);
service.operation("POST /sales/{sale}", z.object({}), { publishes: [Sold] }, (tx, _, { sale }) => (tx.publish(Sold, { sale }), sale));
service.subscriber("note", Sold, {}, async () => {});
if (require.main"#;

const PUBLISHING_TEST: &str = r#"
const { Client } = require("pg");
const { prepareDatabase } = require("sagamesh/testing");
const { Sold, till } = require("./dist/mesh-service.js");
require("node:test")("a sale", async (t) => {
  await prepareDatabase("store", process.env.TEST_DATABASE_URL);
  const db = new Client(process.env.TEST_DATABASE_URL);
  t.after(() => db.end());
  await db.connect();
  await db.query("begin");
  await till.within(db, (tx) => tx.publish(Sold, { sale: "s1" }));
  await db.query("commit");
});
"#;

async fn add_node(project: &Project) {
    let bin = project.home.path().join("bin");
    fs::create_dir(&bin).unwrap();
    symlink(install::node().await.unwrap(), bin.join("node")).unwrap();
}

#[tokio::test]
async fn an_application_in_commonjs_that_tsc_compiles_under_npm() {
    let manifest = json!({
        "name": "store",
        "scripts": { "build": "tsc", "test": "node --test dist/server.test.js" },
        "dependencies": { "drizzle-orm": "0.35.3", "express": "5.3.0" },
        "devDependencies": { "@types/express": "5.0.6", "@types/node": "26.6.13", "typescript": "5.9.3" },
    });
    let options = json!({
        "rootDir": "src", "outDir": "dist", "module": "commonjs", "target": "es2022",
        "strict": true, "esModuleInterop": true, "skipLibCheck": true,
    });
    let project = repository(&[
        ("package.json", &manifest.to_string()),
        ("tsconfig.json", &json!({ "compilerOptions": options }).to_string()),
        ("src/server.ts", SERVER),
        ("src/server.test.ts", "import assert from 'node:assert';\nimport { app } from './server';\nassert(app);\n"),
        IGNORED,
    ]);
    add_node(&project).await;
    shell(&project, "git init --quiet; npm install").await;
    let printed = adopt(&project, "store", "npm ci; npm run build; npm test").await;
    assert!(!project.read("package.json").contains("tsx"));

    // An ORM that is too old matters only to its adapter.
    let refusal = shell(&project, "! node --require sagamesh/drizzle --eval '' 2>&1").await;
    assert!(refusal.contains("needs drizzle-orm 0.36.0 or newer, but 0.35.3 is installed"), "{refusal}");

    let mount = code_of_step(&printed, "and mount it:");
    project.replace("src/server.ts", "//MOUNT", &format!("import {{ service }} from './mesh-service';\n{mount}"));
    project.replace("mesh.toml", r#"["node", "dist/mesh-service.js"]"#, r#"["node", "dist/server.js"]"#);
    project.replace("src/mesh-service.ts", "\nif (require.main", HANDLERS);
    sell(&project).await.shutdown().await;
    project.write("sale.test.js", PUBLISHING_TEST);
    publishes_in_its_own_test(&project, "node --test sale.test.js").await;

    // Its `sync` compiles the new code, and the type of the other team's event.
    project.expect(0, "new subscriber count --service store --on bank.charged --key sale").await;
    assert!(project.read("dist/mesh-events.js").contains("bank.charged"));
}

#[tokio::test]
async fn a_fresh_clone_under_the_plug_and_play_of_yarn() {
    let manifest = json!({ "name": "till", "packageManager": format!("yarn@{YARN_VERSION}") });
    let project = repository(&[("package.json", &manifest.to_string()), ("yarn.lock", "")]);
    add_node(&project).await;
    shell(&project, &format!("npm install --global --prefix .. @yarnpkg/cli-dist@{YARN_VERSION}")).await;
    // Yarn does not read the settings of npm.
    let registry = shell(&project, "npm config get registry").await;
    let cache = project.home.path().join("yarn");
    let project = project
        .env("YARN_NPM_REGISTRY_SERVER", registry.trim())
        .env("YARN_GLOBAL_FOLDER", cache)
        .env("YARN_ENABLE_TELEMETRY", "0");

    let printed = project.expect(0, "init .").await.out;
    assert!(printed.contains("  meshctl sync\n\nThese steps are left"), "{printed}");
    assert!(project.root.join(".pnp.cjs").exists());
}

#[tokio::test]
async fn two_members_of_a_pnpm_workspace() {
    let compiled = json!({
        "name": "till",
        "type": "module",
        "scripts": { "build": "tsc", "test": "node --test dist/main.js" },
        "dependencies": { "tax": "workspace:*" },
        "devDependencies": { "@types/node": "26.6.13", "typescript": "7.1.2" },
    });
    let options = r#""module": "nodenext", "strict": true, "skipLibCheck": true, "types": ["node"]"#;
    let config = r#"{
        // Only the compiler can read this file.
        "extends": "../../base.json", "compilerOptions": { "rootDir": "server", "outDir": "dist" }, "include": ["server"],
    }"#;
    let workspace = repository(&[
        ("package.json", r#"{"private": true}"#),
        ("pnpm-workspace.yaml", "packages: [apps/*, libs/*]\n"),
        ("base.json", &format!(r#"{{"compilerOptions": {{{options}}}}}"#)),
        ("libs/tax/package.json", r#"{"name": "tax", "version": "1.0.0"}"#),
        ("libs/tax/index.js", "exports.rate = 19;\n"),
        ("libs/tax/index.d.ts", "export const rate: number;\n"),
        ("apps/till/package.json", &compiled.to_string()),
        ("apps/till/tsconfig.json", config),
        ("apps/till/server/main.ts", "import assert from 'node:assert';\nimport { rate } from 'tax';\nassert(rate);\n"),
        ("apps/kiosk/package.json", r#"{"name": "kiosk", "scripts": {"test": "node --test main.js"}}"#),
        ("apps/kiosk/main.js", "require('node:assert')(module);\n"),
        IGNORED,
    ]);
    add_node(&workspace).await;
    shell(&workspace, &format!("npm install --global --prefix .. {PNPM}; git init --quiet; pnpm install")).await;
    let check = "pnpm install --frozen-lockfile; pnpm run --if-present build; pnpm test";
    adopt(&member(&workspace, "apps/till"), "till", check).await;
    assert!(workspace.read("apps/till/mesh.toml").contains(r#"command = ["node", "dist/mesh-service.js"]"#));

    // Without a compiler it needs tsx, whose install script is for the user to allow.
    let kiosk = member(&workspace, "apps/kiosk");
    let printed = kiosk.expect(0, "init . --service kiosk").await.out;
    shell(&kiosk, check).await;
    shell(&kiosk, &code_of_step(&printed, "of its esbuild:")).await;
    kiosk.expect(0, "sync").await;
    shell(&kiosk, check).await;
}
