//! Places the first order of `docs/install/shop.md` with the page's own commands, as a shell expands them.

use std::collections::BTreeMap;
use std::process::Command;

use acceptance::shop::{End, Method, Request, Service, Shop};
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::in_shared_shop;

const PAGE: &str = include_str!("../../../docs/install/shop.md");

/// Shell stubs that print their arguments instead of running: one word per line, and an empty line after each call.
const CALLS: &str =
    r#"call() { printf '%s\n' "$@" ""; }; kubectl() { call kubectl "$@"; }; curl() { call curl "$@"; };"#;

#[test]
fn the_first_order_of_the_installation_page_is_confirmed() -> Result<()> {
    in_shared_shop(async |shop| {
        // Extract the fenced code blocks. The ports are forwarded in a separate block.
        let blocks = PAGE.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n"));
        let blocks = blocks.filter(|block| block.contains("port-forward service/shop-") || block.contains("curl "));
        // Run background commands in sequence, because concurrent output could interleave.
        let script = format!("{CALLS}\n{}", blocks.collect::<String>().replace(" &\n", "\n"));
        let output = Command::new("bash").args(["-c", &script]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let stdout = String::from_utf8(output.stdout)?;
        let calls: Vec<Vec<&str>> = stdout.split("\n\n").map(|call| call.trim().lines().collect()).collect();
        let ports: BTreeMap<&str, Service> = calls.iter().filter_map(|call| forwarded(call)).collect();
        ensure!(ports.len() == Service::ALL.len(), "{calls:?}");

        let mut last = Value::Null;
        for call in calls.iter().filter(|call| call.first() == Some(&"curl")) {
            last = send(shop, &ports, call).await?;
        }
        // The page's last request relies on the time that a person takes to type, so wait for the order here.
        let order = last["items"][0]["order_id"].as_str().with_context(|| format!("no order in {last}"))?;
        shop.ends(order.parse()?, End::Confirmed).await
    })
}

/// Parses a `kubectl port-forward` call into its local port and service.
fn forwarded<'a>(call: &[&'a str]) -> Option<(&'a str, Service)> {
    let at = call.iter().position(|word| *word == "port-forward")?;
    let name = call.get(at + 1)?.strip_prefix("service/shop-")?;
    let service = Service::ALL.into_iter().find(|service| service.name() == name)?;
    Some((call.get(at + 2)?.split(':').next()?, service))
}

/// Sends the request that `curl` would send, and records it for the checker.
async fn send(shop: &Shop, ports: &BTreeMap<&str, Service>, call: &[&str]) -> Result<Value> {
    let mut method = None;
    let mut headers = Vec::new();
    let mut body = None;
    let mut url = "";
    let mut words = call[1..].iter();
    while let Some(word) = words.next() {
        match *word {
            "-H" => headers.extend(words.next().and_then(|header| header.split_once(": "))),
            "-X" => method = words.next().copied(),
            "-d" => body = words.next().copied(),
            address => url = address,
        }
    }
    let (port, path) =
        url.strip_prefix("http://localhost:").and_then(|url| url.split_once('/')).context("no address")?;
    let service = ports.get(port).with_context(|| format!("port {port} is not forwarded"))?;
    let method = method.unwrap_or(if body.is_some() { "POST" } else { "GET" });
    let mut request = Request::new(*service, Method::from_bytes(method.as_bytes())?, format!("/{path}"));
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let reply = shop.send(&request.body(body.unwrap_or_default())).await?;
    let given: Value = body.map(serde_json::from_str).transpose()?.unwrap_or_default();
    match path.split(['/', '?']).collect::<Vec<_>>().as_slice() {
        ["accounts"] => {
            let customer = given["customer_id"].as_str().context("an account without a customer")?.parse()?;
            shop.record().deposits.insert(customer, 0);
        }
        ["accounts", customer, "deposits"] => {
            let amount = given["amount"].as_i64().context("a deposit without an amount")?;
            *shop.record().deposits.entry(customer.parse()?).or_default() += amount;
        }
        ["stock", sku] => {
            let on_hand = given["on_hand"].as_i64().context("a stock count without `on_hand`")?;
            shop.record().stocked.insert((*sku).to_owned(), on_hand);
        }
        ["orders"] => {
            shop.accepted(&reply)?;
        }
        ["orders", ..] => {}
        other => bail!("the page calls {other:?}"),
    }
    reply.success().with_context(|| call.join(" "))
}
