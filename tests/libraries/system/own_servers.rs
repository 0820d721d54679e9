//! Runs a service without Kubernetes: on bare servers as the manual says, and on a NATS that a company already has.

use rig::http::{self, reserve_port};
use rig::{PATIENCE, Project, checkout, expect, until, until_printed};
use sagamesh_testkit::{
    ChildProcess, Nats, NatsIdentity, NatsOptions, NatsUser, Postgres, PostgresOptions, Program, install,
};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::MESHCTL;
use crate::suite::language::{python_project, skip_python_install, succeeds};

const TRIPS: &str = r#"
import os, sys
from sagamesh import Event, Service
from sagamesh.psycopg import Psycopg, Tx
class Asked(Event, service="trips", key="id", entry=True, end=True):
    id: str
service = Service("trips", Psycopg(), schema="trips.sql")
assert sys.argv[1:] == ["describe"] or "LAPTOP_PASSWORD" not in os.environ
@service.operation("POST /trips/{id}")
def ask(tx: Tx[Asked], id: str) -> str:
    tx.publish(Asked(id=id))
    return id
@service.subscriber()
def note(tx: Tx, event: Asked) -> None:
    tx.db.execute("insert into noted values (%s)", [event.id])
service.main()
"#;
const SECRET: &str = "hunter2-0123456789";

async fn trips() -> (Project, Postgres) {
    let mut project = python_project().await;
    project.variables.retain(|(name, _)| *name != "MESH_WEBHOOK_SECRET");
    let commands = ["describe", "migrate"].map(|key| format!("{key} = ['python3', 'trips.py', '{key}']\n")).concat();
    let table = format!("[services.trips]\ncommand = ['python3', 'trips.py']\nsubscribers = 'trips.toml'\n{commands}");
    project.write("mesh.toml", &format!("project.name = 'travel'\n{table}env.LAPTOP_PASSWORD = 'not-deployed'\n"));
    project.write("trips.py", TRIPS);
    project.write("trips.sql", "create table if not exists noted (id text)");
    project.expect(0, "sync").await;
    (project, Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap())
}

async fn ask(api: &str, id: &str) {
    let post = || async { http::client().post(format!("http://{api}/trips/{id}")).send().await?.error_for_status() };
    sagamesh_testkit::wait::until("the service to accept a request", PATIENCE, post).await.unwrap();
}

#[tokio::test]
async fn the_six_commands_of_the_manual_end_with_a_green_doctor_and_a_team_can_join() {
    let (project, postgres) = trips().await;
    let ports = [(); 3].map(|()| reserve_port());
    let [nats, monitor, api] = [0, 1, 2].map(|index| ports[index].local_addr().unwrap());
    let page = std::fs::read_to_string(checkout("docs/install/without-kubernetes.md")).unwrap();
    let server = install::nats_server().await.unwrap().path;
    let psql = postgres.programs().join("psql");
    let commands = page.split("```sh\n").skip(1).map(|rest| {
        let command = rest.split("```").next().unwrap().trim_end();
        let command = command.replace("example.org:4222", &format!("example.org:{}", nats.port()));
        let command =
            command.replace("nats.example.org", "127.0.0.1").replace("db.example.org", &postgres.address().to_string());
        let command = command.replace("meshctl ", &format!("exec {MESHCTL} "));
        let command = command.replace(
            "nats-server --",
            &format!("exec {server:?} -a 127.0.0.1 -p {} -m {} --", nats.port(), monitor.port()),
        );
        command.replace("psql ", &format!("{psql:?} {} ", postgres.url("postgres")))
    });
    let [keys, start_nats, database, streams, run, doctor, admit, deploy] =
        Vec::from_iter(commands).try_into().unwrap();
    let shell = |line: &str| {
        let mut shell = project.command("sh");
        shell.args(["-c", line]);
        shell
    };
    let lasting = |line: &str, folder: &str| {
        let program = Program::new("lasting", "sh").args(["-c", line]).current_dir(project.root.join(folder));
        let program = project.variables.iter().fold(program, |program, (name, value)| program.env(name, value));
        ChildProcess::spawn(program.env("MESH_LISTEN", api.to_string())).unwrap()
    };

    assert!(!expect(0, shell(&keys)).await.printed().contains("PRIVATE"));
    let config = "keys/nats-server/nats-server.conf";
    project.replace(config, "\"8G\"", "\"2G\"");
    expect(0, shell(&keys)).await;
    let server = lasting(&start_nats, "keys/nats-server");
    expect(0, shell(&database)).await;
    let is_configured = |config: &Value| config["sync_always"] == true && config["max_storage"] == 2_u64 << 30;
    http::until(&format!("http://{monitor}/varz"), |varz| is_configured(&varz["jetstream"]["config"])).await;
    expect(0, shell(&streams)).await;
    // A platform without files has the key and the certificate in variables.
    let in_variables = run.replace("keys/ca.crt", "env:CA").replace("keys/trips.nk", "env:KEY");
    let service = lasting(&format!(r#"CA="$(cat keys/ca.crt)" KEY="$(cat keys/trips.nk)" {in_variables}"#), "");
    ask(&api.to_string(), "first").await;
    let pool = PgPool::connect(&postgres.url("trips")).await.unwrap();
    until(&pool, "select count(*) from noted", 1).await;
    let (code, findings) = until_printed(|| shell(&doctor), "1 of 1 replicas are ready").await;
    assert!(code == 0 && !findings.contains("warning ") && findings.contains("connections of trips"), "{findings}");
    let unsigned = http::client().post(format!("http://{api}/mesh/health/program")).send().await.unwrap();
    assert_eq!(unsigned.status(), 401, "a reverse proxy would make every client look like the sidecar");

    a_team_deploys_with_its_own_key(&project, &server, &admit, &deploy).await;

    assert!(service.shutdown(PATIENCE).await.success(), "{}", service.log_tail(20));

    project.replace("trips.py", "service.main()", "service.main() if len(__import__('sys').argv) > 1 else exit(0)");
    let failed = lasting(&run, "");
    assert_eq!(failed.wait_exit(PATIENCE).await.unwrap().code(), Some(1));
    assert!(
        failed.log_tail(20).contains("the program of trips has ended with exit status: 0"),
        "{}",
        failed.log_tail(20)
    );
    project.replace("trips.py", "exit(0)", "service.main()");
    let failed = lasting(&run.replace("keys/ca.crt", "missing.crt").replace(" --migrate", ""), "");
    assert_eq!(failed.wait_exit(PATIENCE).await.unwrap().code(), Some(1));
    assert!(failed.log_tail(20).contains("the sidecar of trips has ended"), "{}", failed.log_tail(20));
}

/// The team's key applies the consumer of its own service, and changes no other. The last two arguments are the manual's commands.
async fn a_team_deploys_with_its_own_key(project: &Project, server: &ChildProcess, admit: &str, deploy: &str) {
    let mut team = project.clone();
    team.root.push("reports");
    team.write(
        "mesh.toml",
        "project.name = 'reports'\nservices.reports = { command = ['none'], subscribers = 'it.toml' }",
    );
    team.write("it.toml", "[subscribers.count]\nevent = 'trips.asked.v1'\nurl = '/count'\n");
    team.expect(0, "contracts pull ..").await;
    team.replace("nats/consumers/reports.json", r#""durable_name""#, r#""deliver_policy": "all", "durable_name""#);
    succeeds(project, &project.root, admit).await;
    for reloads in 1..=2 {
        server.hang_up();
        let reloaded = sagamesh_testkit::wait::until("a reload", PATIENCE, || async {
            let log = server.log_tail(200);
            if log.matches("Reloaded server configuration").count() >= reloads { Ok(()) } else { Err(log) }
        });
        reloaded.await.unwrap();
    }
    for file in ["ca.crt", "reports-deploy.nk"] {
        team.write(file, &project.read(&format!("keys/{file}")));
    }
    assert!(succeeds(&team, &team.root, deploy).await.contains("service/reports"));
    let mut of_another = team.command("sh");
    of_another.args(["-c", &format!("{deploy} --project .. --owner travel")]);
    assert!(expect(1, of_another).await.printed().contains("refused"));
}

/// The users in the output of `nats permissions`.
fn users(listed: &Value, identity: &NatsIdentity) -> Vec<NatsUser> {
    let user = |user: &Value| {
        let subjects =
            |kind: &str| -> Vec<String> { serde_json::from_value(user["permissions"][kind]["allow"].clone()).unwrap() };
        let named = NatsUser::new(user["name"].as_str().unwrap()).identity(identity.clone());
        named.publish(subjects("publish")).subscribe(subjects("subscribe"))
    };
    listed["users"].as_array().unwrap().iter().map(user).collect()
}

#[tokio::test]
async fn a_service_logs_in_to_nats_with_a_password_a_token_or_a_jwt_and_prints_none() {
    let (project, postgres) = trips().await;
    let listed = project.json(0, "nats permissions --operator").await;
    let open = || NatsOptions::new().default_sync();
    let servers = [
        ("password", open().users(users(&listed, &NatsIdentity::Password(SECRET.to_owned())))),
        ("token", open().setting("authorization", json!({ "token": SECRET }))),
        ("jwt", open().users(users(&listed, &NatsIdentity::Generated)).tokens()),
    ];
    for (kind, options) in servers {
        let nats = Nats::start(options).await.unwrap();
        postgres.create_role_database(kind, kind).await.unwrap();
        let logged_in = |user: &str, secret: &str| {
            let file = format!("{user}-{secret}.creds");
            match kind {
                "password" => project.write(&file, &json!({ "user": user, "password": secret }).to_string()),
                "token" => project.write(&file, &json!({ "token": secret }).to_string()),
                _ => project.write(&file, &std::fs::read_to_string(nats.creds_file(user).unwrap()).unwrap()),
            }
            project.clone().env("MESH_NATS_URL", nats.url()).env("MESH_NATS_CREDS", file).env("MESH_LOG", "debug")
        };
        let operator = logged_in("operator", SECRET);
        let mut printed = operator.expect(0, "streams apply").await.printed();
        let port = reserve_port();
        let api = port.local_addr().unwrap().to_string();
        let run = logged_in("trips", SECRET).program("run trips --migrate").env("MESH_LISTEN", &api);
        let service = ChildProcess::spawn(run.env("MESH_DATABASE_URL", postgres.url_for(kind, kind))).unwrap();
        ask(&api, kind).await;
        until(&PgPool::connect(&postgres.url(kind)).await.unwrap(), "select count(*) from noted", 1).await;
        let (code, findings) = operator.until_printed("doctor", "1 of 1 replicas are ready").await;
        assert_eq!((code, findings.contains("every client has the same token")), (0, kind == "token"), "{findings}");
        if kind != "jwt" {
            printed += &logged_in("operator", "hunter2-wrong").expect(3, "streams plan").await.printed();
        }
        assert!(service.shutdown(PATIENCE).await.success());
        let printed = printed + &findings + &std::fs::read_to_string(service.log_path()).unwrap();
        assert!(!printed.contains("hunter2") && !printed.contains("SUA"), "{printed}");
    }
}

#[tokio::test]
async fn the_bridge_publishes_each_plain_message_once_and_in_order_across_a_kill() {
    const MESSAGES: u32 = 600;
    let mut project = python_project().await;
    project.copy_from("examples/bridge").await;
    assert!(project.read("bridge.py").lines().count() <= 70);
    skip_python_install(&project).await;
    project.expect(0, "check --only generated").await;
    let (_mesh, postgres) = project.start_servers("parcels").await;
    project.expect(0, "streams apply").await;

    let company = Nats::start(NatsOptions::new().default_sync()).await.unwrap();
    let scans = async_nats::jetstream::new(company.admin().await.unwrap());
    let subjects = vec!["scans.>".to_owned()];
    scans
        .create_stream(async_nats::jetstream::stream::Config { name: "SCANS".into(), subjects, ..Default::default() })
        .await
        .unwrap();
    let send = async |body: String| scans.publish("scans.depot", body.into()).await.unwrap().await.unwrap();
    send("not JSON".to_owned()).await;
    send(json!({ "parcel": "no key", "depot": "x" }).to_string()).await;
    for n in 0..MESSAGES {
        send(json!({ "parcel": format!("P{}", n % 3), "depot": n.to_string(), "scanner": 7 }).to_string()).await;
    }

    let project = project.env("SCANS_URL", company.url());
    project.expect(0, "sidecar parcels migrate").await;
    let mut migrate = project.command("python3");
    migrate.args(["bridge.py", "migrate"]);
    expect(0, migrate).await;
    // The bridge is killed inside the transaction of the 300th event.
    let pool = PgPool::connect(&postgres.url("parcels")).await.unwrap();
    let stall = "create function stall() returns trigger language plpgsql as 'begin perform pg_advisory_xact_lock(1); return new; end';
                 create trigger stall after insert on mesh.outbox for each row when (new.seq = 300) execute function stall()";
    rig::execute(&pool, stall).await;
    let mut holder = pool.begin().await.unwrap();
    sqlx::query("select pg_advisory_xact_lock(1)").execute(&mut *holder).await.unwrap();
    let killed = ChildProcess::spawn(project.program("run parcels")).unwrap();
    until(&pool, "select count(*) from pg_stat_activity where wait_event = 'advisory'", 1).await;
    killed.kill9().await;
    holder.rollback().await.unwrap();

    let replicas = [(); 2].map(|()| ChildProcess::spawn(project.program("run parcels")).unwrap());
    until(&pool, "select sequence from position", MESSAGES + 2).await;
    until(&pool, "select count(*) from mesh.outbox", 0).await;
    let depots =
        "select string_agg(convert_from(payload, 'UTF8')::json ->> 'depot', ' ' order by partition_key, key_version)
                  from mesh.outbox_sent";
    let expected = Vec::from_iter((0..3).flat_map(|key| (key..MESSAGES).step_by(3)).map(|n| n.to_string()));
    until(&pool, depots, expected.join(" ")).await;
    until(&pool, "select count(*) from unreadable", 2).await;

    for replica in replicas {
        replica.shutdown(PATIENCE).await;
    }
    let scan = json!({ "parcel": "P0", "depot": "late" }).to_string();
    let dropped = send(scan.clone()).await.sequence;
    send(scan).await;
    scans.get_stream("SCANS").await.unwrap().delete_message(dropped).await.unwrap();
    let stopped = ChildProcess::spawn(project.program("run parcels")).unwrap();
    assert!(!stopped.wait_exit(PATIENCE).await.unwrap().success());
    let log = stopped.log_tail(100);
    assert!(log.contains(&format!("has dropped the messages {dropped} to {dropped}")), "{log}");
    until(&pool, "select sequence from position", dropped - 1).await;
}
