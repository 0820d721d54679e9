//! Runs `examples/nest`, an application on NestJS and TypeORM that is installed from npm and compiled by `tsc`.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::fs;
use std::net::SocketAddr;

use rig::http::{self, reserve_port};
use rig::{PATIENCE, Project, checkout, execute, expect, until};
use sagamesh_testkit::{ChildProcess, Program, wait};
use serde_json::json;
use sqlx::PgPool;

const EXAMPLE: &str = "examples/nest";

/// The pens that are left, the movements that the entity subscriber has logged, and each order's status.
const STATE: &str = "select concat_ws(' ', (select free from stock), (select count(*) from movement),
                                      (select string_agg(id || ':' || status, ' ' order by id) from orders))";

/// The order `unplaced` fails at its commit. The order `doomed` fails after its handler's provider has returned, and `slow` waits there.
const FAULTS: &str = "
    create function refuse() returns trigger language plpgsql as $$ begin raise invalid_parameter_value; end $$;
    create function pause() returns trigger language plpgsql as $$ begin perform pg_advisory_xact_lock(1); return new; end $$;
    create constraint trigger unplaced after insert on orders initially deferred
    for each row when (new.id = 'unplaced') execute function refuse();
    create trigger doomed before insert on mesh.outbox
    for each row when (new.partition_key = 'doomed' and new.event_type ~ 'shipped') execute function refuse();
    create trigger slow before update on orders for each row when (new.id = 'slow') execute function pause()";

async fn shell(project: &Project, line: &str) {
    let mut shell = project.command("sh");
    shell.args(["-c", line]);
    expect(0, shell).await;
}

async fn order(address: SocketAddr, id: &str) -> u16 {
    let url = format!("http://{address}/api/orders/{id}");
    let put = || http::client().put(&url).json(&json!({ "item": "pen" })).send();
    wait::until("the application", PATIENCE, put).await.unwrap().status().as_u16()
}

/// The status of an unsigned request to the sidecar's routes, whose body is above the limit of Nest's own parser.
async fn post_unsigned(address: SocketAddr) -> u16 {
    let request = http::client().post(format!("http://{address}/mesh/health/program"));
    request.json(&" ".repeat(200_000)).send().await.map_or(0, |response| response.status().as_u16())
}

/// Each handler's writes are made by injected repositories and an entity subscriber.
async fn rows_and_events_commit_together(pool: &PgPool, address: SocketAddr) {
    assert_eq!(order(address, "first").await, 200);
    until(pool, STATE, "2 1 first:shipped").await;
    execute(pool, FAULTS).await;
    assert_eq!([order(address, "unplaced").await, order(address, "doomed").await], [500, 200]);
    until(pool, "select count(*) from mesh.dead_letter where state = 'dead'", 1).await;
    until(pool, STATE, "2 1 doomed:placed first:shipped").await;
    until(pool, "select string_agg(partition_key, ' ' order by seq) from mesh.outbox_sent", "first first doomed").await;
    assert_eq!(post_unsigned(address).await, 401);
}

async fn a_stop_waits_for_the_handler(pool: &PgPool, address: SocketAddr, program: &ChildProcess) {
    let mut holder = pool.begin().await.unwrap();
    sqlx::query("select pg_advisory_xact_lock(1)").execute(&mut *holder).await.unwrap();
    assert_eq!(order(address, "slow").await, 200);
    until(pool, "select count(*) from pg_stat_activity where wait_event = 'advisory'", 1).await;
    program.term();
    let is_closing = wait::until("the module to close", PATIENCE, || async {
        let status = post_unsigned(address).await;
        if status == 503 { Ok(()) } else { Err(status) }
    });
    is_closing.await.unwrap();
    program.term();
    holder.rollback().await.unwrap();
    program.wait_exit(PATIENCE).await.unwrap();
    until(pool, STATE, "1 2 doomed:placed first:shipped slow:shipped").await;
}

async fn serves_and_drains(project: &Project) {
    let mut project = project.clone();
    let (_nats, postgres) = project.start_servers("shop").await;
    for line in ["sync", "streams apply", "sidecar shop migrate"] {
        project.expect(0, line).await;
    }
    shell(&project, "npx typeorm migration:run -d dist/data-source.js").await;

    let port = reserve_port();
    let address = port.local_addr().unwrap();
    let program = Program::new("shop", "node").arg("dist/main.js").current_dir(&project.root);
    let program = project.variables.iter().fold(program, |program, (name, value)| program.env(name, value));
    let program = ChildProcess::spawn(program.env("MESH_LISTEN", address.to_string())).unwrap();
    let sidecar = project
        .program("sidecar shop --listen 127.0.0.1:0")
        .env("MESH_SUBSCRIBERS", "generated/shop.toml")
        .env("MESH_PROGRAM_URL", format!("http://{address}"));
    let _sidecar = ChildProcess::spawn(sidecar).unwrap();
    let pool = PgPool::connect(&postgres.url_for("shop", "shop")).await.unwrap();
    project.until_printed("doctor", "1 of 1 replicas are ready").await;
    rows_and_events_commit_together(&pool, address).await;
    a_stop_waits_for_the_handler(&pool, address, &program).await;

    project.expect(0, "capture first --output flow.jsonl").await;
    project.expect(0, "replay flow.jsonl").await.assert_printed("the same");
}

#[tokio::test]
async fn the_application_commits_with_its_events_and_drains_on_express_and_on_fastify() {
    let project = Project::without_cargo();
    project.copy_from(EXAMPLE).await;
    project.expect(0, "init ../library --language typescript --no-sync").await;
    let install = "npm install --ignore-scripts --no-audit --no-fund";
    shell(&project, &format!("{install} ../library/vendor/sagamesh-*.tgz @nestjs/platform-fastify@12.7.3")).await;
    serves_and_drains(&project).await;

    let fastify = "import { FastifyAdapter } from '@nestjs/platform-fastify';\n";
    project.write("src/main.ts", &(fastify.to_owned() + &project.read("src/main.ts")));
    project.replace("src/main.ts", "create(AppModule)", "create(AppModule, new FastifyAdapter())");
    serves_and_drains(&project).await;
}

#[test]
fn the_application_has_at_most_sixty_lines_of_ours() {
    let folder = checkout(EXAMPLE);
    let whole = ["mesh.toml", "src/mesh.ts"].map(|file| fs::read_to_string(folder.join(file)).unwrap()).concat();
    let files = fs::read_dir(folder.join("src")).unwrap();
    let sources: String = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let marked = sources.lines().filter(|line| line.ends_with("// +")).count();
    assert!(whole.lines().count() + marked <= 60, "{} lines, and {marked} marked ones", whole.lines().count());
}
