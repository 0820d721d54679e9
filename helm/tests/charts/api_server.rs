//! A fake Kubernetes API server that answers Helm's `lookup`. `cargo xtask cluster` tests against a real one.

use charts::{Manifest, Values, root};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{RUNTIME, helm, helms};

/// The kinds that the charts look up, each with the path and the version of its API.
const KINDS: [(&str, &str, &str); 4] = [
    ("ConfigMap", "/api/v1", "v1"),
    ("ServiceAccount", "/api/v1", "v1"),
    ("StatefulSet", "/apis/apps/v1", "apps/v1"),
    ("Job", "/apis/batch/v1", "batch/v1"),
];

/// Starts a server with the objects of a shop release, and returns its address.
pub(crate) fn installed(values: &Values) -> String {
    let manifest = helm().template("shop", values).unwrap().manifest;
    let listener = RUNTIME.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    RUNTIME.spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut socket = BufReader::new(socket);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap() > 0 {}
            let found = resource(head.split([' ', '?']).nth(1).unwrap_or_default(), &manifest);
            let (status, body) = found.map_or(("404 Not Found", String::new()), |body| ("200 OK", body.to_string()));
            let reply =
                format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n{body}");
            socket.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    address
}

fn resource(path: &str, manifest: &Manifest) -> Option<Value> {
    let plural = |kind: &str| format!("{}s", kind.to_lowercase());
    let mut of_api = KINDS.into_iter().filter(|(_, api, _)| path.starts_with(api)).peekable();
    let &(_, api, version) = of_api.peek()?;
    if path == api {
        let resources =
            Vec::from_iter(of_api.map(|(kind, ..)| json!({ "name": plural(kind), "kind": kind, "namespaced": true })));
        return Some(json!({ "kind": "APIResourceList", "groupVersion": version, "resources": resources }));
    }
    let (kind, plural) = of_api.map(|(kind, ..)| (kind, plural(kind))).find(|(_, plural)| path.contains(plural))?;
    let mut objects = manifest.of(kind).into_iter().map(|object| &object.0);
    match path.strip_prefix(&format!("{api}/namespaces/default/{plural}"))? {
        "" => Some(json!({ "apiVersion": version, "kind": format!("{kind}List"), "items": Vec::from_iter(objects) })),
        name => objects.find(|object| object["metadata"]["name"] == name[1..]).cloned(),
    }
}

/// Renders an upgrade of the shop against such a server. It uses Helm 3, which sends the cluster only the lookups.
pub(crate) fn upgrade(cluster: &str, release: &str, file: &str, set: &str) -> Result<Manifest, String> {
    let line = format!(
        "template {release} helm/shop --is-upgrade --dry-run=server --kube-apiserver {cluster} --values {file} --set={set}"
    );
    Manifest::parse(&helms()[1].run(&Vec::from_iter(line.split(' ')), &root())?)
}
