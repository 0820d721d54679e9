//! Sets up the prerequisites of `docs/install/`: namespaces, PostgreSQL with TLS, database Secrets, and a mail server.

use std::fs;

use anyhow::Context;
use sagamesh_testkit::Smtp;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use super::host::NODE;
use super::shell::Shell;
use super::{images, page};

const HOST: &str = "postgres.databases.svc";
/// The databases with an owner and a role for the service.
const WITH_TWO_ROLES: [&str; 3] = ["orders", "payments", "inventory"];
/// The databases with a single role, each with the namespace of its Secret.
const WITH_ONE_ROLE: [(&str, &str); 6] = [
    ("loyalty", "loyalty"),
    ("trips", "travel"),
    ("flights", "travel"),
    ("hotels", "travel"),
    ("observer", "travel"),
    ("reports", "reports"),
];

/// Creates namespaces that enforce the Pod Security Standard `restricted`.
pub(super) async fn namespaces(shell: &Shell, names: &[&str]) -> anyhow::Result<()> {
    let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
    let namespace =
        |name| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name, "labels": labels } });
    shell.create(&Vec::from_iter(names.iter().map(namespace))).await
}

/// Starts PostgreSQL unless it runs, and puts the Secrets of its databases into these namespaces.
pub(super) async fn databases(shell: &Shell, namespaces: &[&str]) -> anyhow::Result<()> {
    if !shell.state.join("postgres.crt").exists() {
        start_postgres(shell).await?;
    }
    let authority = fs::read_to_string(shell.state.join("postgres-ca.crt"))?;
    let uri = |role: &str, database: &str| json!({ "uri": format!("postgres://{role}:{role}@{HOST}:5432/{database}") });
    let mut secrets = Vec::new();
    for name in WITH_TWO_ROLES {
        secrets.push(secret("shop", &format!("{name}-database"), &uri(&format!("{name}_service"), name)));
        secrets.push(secret("shop", &format!("{name}-db-app"), &uri(name, name)));
        secrets.push(secret("shop", &format!("{name}-db-ca"), &json!({ "ca.crt": authority })));
    }
    secrets.extend(WITH_ONE_ROLE.map(|(name, namespace)| secret(namespace, &format!("{name}-app"), &uri(name, name))));
    secrets.retain(|secret| namespaces.iter().any(|namespace| secret["metadata"]["namespace"] == *namespace));
    shell.create(&secrets).await
}

/// Replaces databases with empty ones, which an earlier stage may have filled.
pub(super) async fn emptied(shell: &Shell, names: &[&str]) -> anyhow::Result<()> {
    for name in names {
        shell.run(&query("postgres", &format!("drop database {name} with (force)"))).await?;
        shell.run(&query("postgres", &format!("create database {name} owner {name}"))).await?;
    }
    Ok(())
}

/// A script that prints the result of a query.
pub(super) fn query(database: &str, sql: &str) -> String {
    format!(
        r#"kubectl --namespace databases exec postgres -- psql --username postgres -At {database} --command "{sql}""#
    )
}

fn secret(namespace: &str, name: &str, data: &Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "namespace": namespace }, "stringData": data })
}

async fn start_postgres(shell: &Shell) -> anyhow::Result<()> {
    let certificates = format!(
        r#"cd "$STATE"
        new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        $new -subj /CN=databases -keyout postgres-ca.key -out postgres-ca.crt
        $new -subj /CN=postgres -keyout postgres.key -out postgres.crt -CA postgres-ca.crt -CAkey postgres-ca.key \
          -addext subjectAltName=DNS:{HOST} -addext basicConstraints=CA:false
        kubectl create namespace databases"#
    );
    shell.run(&certificates).await?;
    shell.until("kubectl --namespace databases get serviceaccount default", |_| true).await?;
    let read = |file: &str| fs::read_to_string(shell.state.join(file));
    let files = json!({ "tls.crt": read("postgres.crt")?, "tls.key": read("postgres.key")?, "roles.sql": roles()? });
    let folder = "/docker-entrypoint-initdb.d";
    let settings =
        format!("-c ssl=on -c ssl_cert_file={folder}/tls.crt -c ssl_key_file={folder}/tls.key -c max_connections=400");
    let container = json!({
        "name": "postgres", "image": images::POSTGRES, "args": Vec::from_iter(settings.split(' ')),
        "env": [{ "name": "PGDATA", "value": "/data/pgdata" }],
        // Without a CPU request, PostgreSQL is starved on a busy node and logins time out.
        "resources": { "requests": { "cpu": "150m" } },
        "readinessProbe": { "tcpSocket": { "port": 5432 }, "periodSeconds": 2 },
        "volumeMounts": [
            { "name": "files", "mountPath": folder }, { "name": "data", "mountPath": "/data" },
            { "name": "socket", "mountPath": "/tmp" },
        ],
    });
    let metadata = json!({ "name": "postgres", "namespace": "databases", "labels": { "app": "postgres" } });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": {
            "nodeName": "node",
            "securityContext": { "runAsUser": 999, "runAsGroup": 999, "fsGroup": 999 }, "containers": [container],
            "volumes": [
                { "name": "files", "secret": { "secretName": "postgres", "defaultMode": 0o440 } },
                { "name": "data", "emptyDir": {} }, { "name": "socket", "emptyDir": {} },
            ],
        },
    });
    let spec = json!({ "selector": { "app": "postgres" }, "ports": [{ "port": 5432 }] });
    let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec });
    shell.create(&[secret("databases", "postgres", &files), pod, service]).await?;
    shell.run("kubectl --namespace databases wait --for=condition=Ready pod/postgres --timeout=120s").await.map(drop)
}

/// Roles and databases, with the grants of `docs/security.md`. A role's password is its name.
fn roles() -> anyhow::Result<String> {
    let grants =
        page::blocks("docs/security.md", "sql")?.remove("Databases").context("docs/security.md has no grants")?;
    // In a debug build, the default 4096 SCRAM iterations are so slow that logins time out when all pods start together.
    let role = |name: &str| format!("set scram_iterations = 64;\ncreate role {name} login password '{name}';\n");
    let owned = |name: &str| format!("{}create database {name} owner {name};\n", role(name));
    let mut sql = WITH_ONE_ROLE.map(|(name, _)| owned(name)).concat();
    for name in WITH_TWO_ROLES {
        let service = role(&format!("{name}_service"));
        let grants = grants.concat().replace("orders", name);
        sql += &format!("{}{service}\\connect {name}\n{grants}", owned(name));
    }
    Ok(sql)
}

/// Starts a mail server, and returns its address for pods. It listens on the node's loopback, so a proxy forwards connections
/// to it.
pub(super) async fn mail_server() -> anyhow::Result<(Smtp, String)> {
    let smtp = Smtp::start().await?;
    let address = smtp.url().trim_start_matches("smtp://").to_owned();
    let listener = TcpListener::bind((NODE, 0)).await?;
    let url = format!("smtp://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let address = address.clone();
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(address).await?).await
            });
        }
    });
    Ok((smtp, url))
}
