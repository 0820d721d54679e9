//! Checks that `docs/errors.md` explains the errors that do not name their own remedy, and `docs/formats.md` exactly the
//! operational events.

#![expect(clippy::expect_used, clippy::panic, reason = "a panic in a test helper fails the test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};

const PAGE: &str = "docs/errors.md";

/// Errors whose messages operators see.
const SHOWN: [(&str, &str); 12] = [
    ("crates/mesh/src/handler/cron.rs", "CronError"),
    ("crates/mesh/src/nats/credentials.rs", "CredentialsError"),
    ("crates/mesh/src/nats/mod.rs", "BrokerError"),
    ("crates/mesh/src/consumer/durable.rs", "DurableError"),
    ("crates/mesh/src/store/kv/declared.rs", "DeclaredError"),
    ("crates/mesh/src/nats/stream.rs", "StreamError"),
    ("crates/mesh/src/outbox/relay/row.rs", "RowError"),
    ("crates/mesh/src/postgres/schema/mod.rs", "SchemaError"),
    ("crates/mesh/src/runtime/startup.rs", "DefinitionError"),
    ("crates/mesh/src/base/telemetry/log.rs", "TelemetryError"),
    ("crates/mesh/src/base/metrics/exposition.rs", "InstallError"),
    ("crates/mesh/src/base/telemetry/otlp.rs", "OtlpError"),
];

/// Errors that are not on the page, each with where or why it is reported instead.
const ELSEWHERE: [(&str, &str, &str); 35] = [
    ("crates/mesh/src/handler/failure.rs", "Quoting", "carries the text of another error"),
    ("crates/mesh/src/sidecar/handler/health.rs", "TimedOut", "the cause of a failed attempt behind the sidecar"),
    ("crates/mesh/src/sidecar/handler/mod.rs", "ClosedConnection", "the cause of a failed attempt behind the sidecar"),
    ("crates/mesh/src/handler/failure.rs", "Postponed", "the detail of a parked delivery"),
    ("crates/mesh/src/handler/saga/codec.rs", "StateError", "the detail of a dead letter; see the guide to sagas"),
    ("crates/mesh/src/outbox/held.rs", "Diverged", "the detail of a dead letter `diverged`"),
    ("crates/mesh/src/recovery/redo.rs", "Unrepeatable", "part of the detail of a dead letter `diverged`"),
    ("crates/mesh/src/sidecar/handler/saga.rs", "StateChanged", "transient: the step is asked again"),
    ("crates/mesh/src/recovery/mod.rs", "RecoveryError", "transient"),
    ("crates/mesh/src/nats/acks.rs", "AckConnectionError", "a cause, documented with the pull that it prevents"),
    ("crates/mesh/src/base/errors.rs", "Refused", "carries the text of another error"),
    ("crates/mesh/src/base/config/check.rs", "ConfigErrors", "each problem says what is expected"),
    ("crates/mesh/src/consumer/message.rs", "NoMetadata", "the detail of a dead letter `unroutable`"),
    ("crates/mesh/src/admin/control/request.rs", "Refused", "the answer to a tool, which prints it"),
    ("crates/mesh/src/store/operation.rs", "OperationError", "the answer to a tool, which prints it"),
    ("crates/mesh/src/handler/tx/interrupt.rs", "Interruption", "logged at debug level: the deliveries run alone"),
    ("crates/mesh/src/sidecar/delivery/webhook.rs", "EventsInReply", "the detail of a dead letter"),
    ("crates/mesh/src/store/postgres/batch/mod.rs", "Broken", "logged at debug level: the deliveries run alone"),
    ("crates/mesh/src/delivery/verdict.rs", "Outage", "carries the text of another error"),
    ("crates/mesh/src/base/failpoints/armed.rs", "FaultError", "of builds for tests"),
    ("crates/mesh/src/maintenance/janitor/mod.rs", "RoundError", "transient, counted in `janitor_failed_total`"),
    ("crates/mesh/src/nats/bucket/mod.rs", "KvError", "the error of a handler: an attempt, or an outage"),
    ("crates/mesh/src/store/kv/dead_letters/message.rs", "CorruptMessage", "reported with the affected dead letter"),
    ("crates/mesh/src/base/lifecycle/mod.rs", "Unfinished", "an interrupted drain, which names the tasks"),
    ("crates/mesh/src/outbox/staged.rs", "PublishError", "for programmers: the error of a handler"),
    ("crates/mesh/src/handler/tx/deferred/mod.rs", "DeferError", "for programmers: the error of a handler"),
    ("crates/mesh/src/handler/tx/scheduling.rs", "OutboxError", "for programmers: the error of a handler"),
    ("crates/mesh/src/outbox/reconcile/comparison.rs", "ComparisonError", "transient"),
    ("crates/mesh/src/outbox/reconcile/mod.rs", "TickError", "transient"),
    ("crates/mesh/src/outbox/relay/mod.rs", "TurnError", "transient"),
    ("crates/mesh/src/testing/conformance/mod.rs", "Rule", "of tests"),
    ("crates/mesh/src/testing/conformance/mod.rs", "ConformanceError", "of tests"),
    ("crates/client/src/broker.rs", "RequestError", "a cause, with the responder's own message"),
    ("crates/cli-base/src/outcome.rs", "CannotTell", "follows a report that names the remedy"),
    ("crates/cli-base/src/outcome.rs", "Failure", "carries the texts of `meshctl`"),
];

/// The sources of `meshctl` and of the crates that it is made of.
const MESHCTL: [&str; 9] = [
    "crates/scaffold/src",
    "crates/cli-base/src",
    "crates/client/src",
    "crates/explore/src",
    "crates/meshctl/src",
    "crates/project/src",
    "crates/sandbox/src",
    "crates/sidecar/src",
    "crates/deploy/src",
];

/// A message with one of these phrases names its own remedy, so the page leaves it out.
const REMEDIES: [&str; 5] =
    ["; run `", ": raise it", ": give the service one", ": lower the timeout", "; give its user"];

/// Messages that are not in an `#[error]` attribute.
const LINES: [(&str, &str); 13] = [
    ("crates/client/src/services/asked.rs", "no answer from …"),
    ("crates/mesh/src/nats/events.rs", "the NATS server refused an operation"),
    (
        "crates/mesh/src/maintenance/janitor/horizon.rs",
        "MESH_INBOX_RETENTION_DAYS=… is shorter than an event may come again:",
    ),
    ("crates/mesh/src/runtime/startup.rs", "NATS cannot be reached yet; going on without it"),
    ("crates/mesh/src/runtime/startup.rs", "listen on …"),
    ("crates/mesh/src/runtime/startup.rs", "`…` ended unexpectedly"),
    ("crates/mesh/src/postgres/pools.rs", "reach the database …"),
    ("crates/mesh/src/postgres/schema/mod.rs", "the schema is newer than this build"),
    ("crates/mesh/src/nats/failover.rs", "…; giving up this NATS server"),
    ("crates/mesh/src/maintenance/upkeep.rs", "JetStream does not answer through the NATS server …"),
    ("crates/mesh/src/outbox/relay/keeper.rs", "JetStream does not answer, so the relay stops renewing its leases"),
    (
        "crates/mesh/src/postgres/relay_pool.rs",
        "the database has no connection left, so the relay takes one from the work pool",
    ),
    ("crates/mesh/src/postgres/relay_pool.rs", "the database has no connection left for the relay: …"),
];

#[test]
fn documented_messages_match_the_code() {
    let mut expected: BTreeSet<String> = SHOWN.iter().flat_map(|(file, name)| messages(file, name)).collect();
    expected.retain(|message| !REMEDIES.iter().any(|remedy| message.contains(remedy)));
    for (file, line) in LINES {
        let literals: Vec<String> = literals(&source(file)).iter().map(|text| shown(text)).collect();
        assert!(literals.iter().any(|text| text == line), "`{line}` is not a string in `{file}`");
        expected.insert(line.to_owned());
    }
    // Most messages of `meshctl` name their remedy, so the page has only a few of them.
    let documented = blocks(&page());
    let of_meshctl = MESHCTL.into_iter().flat_map(sources).flat_map(|file| refusals(&file));
    expected.extend(of_meshctl.filter(|message| documented.contains(message)));
    same("text", &expected, &documented);
}

#[test]
fn every_error_type_is_documented_or_exempt() {
    let shown = SHOWN.iter().copied();
    let listed: BTreeSet<(String, String)> = shown
        .chain(ELSEWHERE.iter().map(|(file, name, _)| (*file, *name)))
        .map(|(file, name)| (file.to_owned(), name.to_owned()))
        .collect();
    let defined = MESHCTL.into_iter().chain(["crates/mesh/src"]).flat_map(sources).flat_map(|file| errors(&file));
    let defined: BTreeSet<(String, String)> = defined.collect();
    let without: Vec<_> = defined.difference(&listed).collect();
    assert!(without.is_empty(), "describe them in {PAGE}, or list them in ELSEWHERE: {without:?}");
    let gone: Vec<_> = listed.difference(&defined).collect();
    assert!(gone.is_empty(), "these error types no longer exist: {gone:?}");
}

#[test]
fn documented_tables_match_the_code() {
    let verdict = "crates/mesh/src/delivery/verdict.rs";
    let mut dead = arms(verdict, "DeadReason", "code");
    // A stored reason that the public enum has no variant for.
    dead.insert("diverged".to_owned());
    same("dead-letter reason", &dead, &rows("### Dead"));
    same("reason for parking", &arms(verdict, "ParkReason", "code"), &rows("### Parked"));

    let mut unreadable = arms("crates/envelope/src/decode.rs", "DecodeError", "reason");
    unreadable.extend(arms("crates/envelope/src/profile.rs", "ProfileError", "reason"));
    unreadable.extend(sources("crates/mesh/src").iter().flat_map(|file| undecodable(&source(file))));
    same("unreadable message", &unreadable, &rows("### Parked as undecodable"));

    let kinds = arms("crates/mesh/src/http/problem/kind.rs", "ProblemType", "slug");
    same("problem type", &kinds, &rows("## HTTP errors"));
}

/// The events' fields are compared in `crates/mesh/src/admin/heartbeat/tests.rs`.
#[test]
fn every_operational_event_has_its_row() {
    let events = variants("crates/mesh/src/base/ops/event.rs", "OpsEvent");
    assert!(!events.is_empty(), "the events are somewhere else now");
    assert_eq!(events, rows_of("docs/formats.md", "### Operational events"));
}

fn same(what: &str, code: &BTreeSet<String>, page: &BTreeSet<String>) {
    let missing: Vec<_> = code.difference(page).collect();
    assert!(missing.is_empty(), "{PAGE} does not list a {what} of the code: {missing:#?}");
    let stale: Vec<_> = page.difference(code).collect();
    assert!(stale.is_empty(), "{PAGE} lists a {what} that the code does not have: {stale:#?}");
}

/// A format string as the page shows it, with `…` for each placeholder.
fn shown(format: &str) -> String {
    let mut text = String::new();
    let mut rest = format;
    while let Some(start) = rest.find('{') {
        let end = start + rest[start..].find('}').unwrap_or(rest.len() - start - 1);
        let value = if &rest[start..=end] == "{STREAM}" { "EVT" } else { "…" };
        text.push_str(&rest[..start]);
        text.push_str(value);
        rest = &rest[end + 1..];
    }
    text.push_str(rest);
    text.lines().next().unwrap_or_default().trim().to_owned()
}

/// The `#[error]` messages of an error type.
fn messages(file: &str, name: &str) -> Vec<String> {
    let attributes: Vec<syn::Attribute> = parsed(file)
        .items
        .into_iter()
        .flat_map(|item| match item {
            syn::Item::Enum(item) if item.ident == name => {
                item.variants.into_iter().flat_map(|variant| variant.attrs).collect()
            }
            syn::Item::Struct(item) if item.ident == name => item.attrs,
            _ => Vec::new(),
        })
        .collect();
    let errors = attributes.iter().filter(|attribute| attribute.path().is_ident("error"));
    let texts = errors.filter_map(|error| tokens(error.meta.require_list().ok()?.tokens.clone()).into_iter().next());
    let found: Vec<String> = texts.map(|text| shown(&text)).filter(|text| text != "…").collect();
    assert!(!found.is_empty(), "`{name}` of `{file}` has no message");
    found
}

/// The errors that a file defines.
fn errors(file: &str) -> Vec<(String, String)> {
    let derives = |attributes: &[syn::Attribute]| {
        attributes.iter().any(|attribute| {
            let list = attribute.path().is_ident("derive").then(|| attribute.meta.require_list().ok()).flatten();
            list.is_some_and(|list| list.tokens.to_string().contains("thiserror"))
        })
    };
    let items = parsed(file).items.into_iter().filter_map(|item| match item {
        syn::Item::Enum(item) if derives(&item.attrs) => Some(item.ident.to_string()),
        syn::Item::Struct(item) if derives(&item.attrs) => Some(item.ident.to_string()),
        _ => None,
    });
    items.map(|name| (file.to_owned(), name)).collect()
}

/// The string literals that a method returns.
fn arms(file: &str, owner: &str, method: &str) -> BTreeSet<String> {
    let blocks = parsed(file).items.into_iter().filter_map(|item| match item {
        syn::Item::Impl(block) if block.trait_.is_none() => Some(block),
        _ => None,
    });
    let of_owner = blocks.filter(|block| matches!(&*block.self_ty, syn::Type::Path(path) if path.path.is_ident(owner)));
    let mut found = Strings::default();
    for item in of_owner.flat_map(|block| block.items) {
        if let syn::ImplItem::Fn(function) = item
            && function.sig.ident == method
        {
            found.visit_block(&function.block);
        }
    }
    assert!(!found.0.is_empty(), "`{owner}::{method}` of `{file}` returns no string literal");
    found.0.into_iter().collect()
}

fn variants(file: &str, name: &str) -> BTreeSet<String> {
    let variants = parsed(file).items.into_iter().filter_map(|item| match item {
        syn::Item::Enum(item) if item.ident == name => Some(item.variants),
        _ => None,
    });
    variants.flatten().map(|variant| variant.ident.to_string()).collect()
}

/// The reasons passed to `ParkReason::Undecodable` in a source.
fn undecodable(source: &str) -> Vec<String> {
    let places = source.split("ParkReason::Undecodable(\"").skip(1);
    places.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}

/// The messages of `meshctl`'s `Failure::usage` and `Failure::unreachable` calls.
fn refusals(file: &str) -> Vec<String> {
    #[derive(Default)]
    struct Refusals(Vec<String>);
    impl<'ast> Visit<'ast> for Refusals {
        fn visit_expr_call(&mut self, call: &'ast syn::ExprCall) {
            if let syn::Expr::Path(path) = &*call.func
                && let [.., owner, name] = path.path.segments.iter().collect::<Vec<_>>()[..]
                && owner.ident == "Failure"
                && (name.ident == "usage" || name.ident == "unreachable")
            {
                let mut strings = Strings::default();
                call.args.iter().for_each(|argument| strings.visit_expr(argument));
                self.0.extend(strings.0.first().map(|text| shown(text)));
            }
            visit::visit_expr_call(self, call);
        }
    }
    let mut found = Refusals::default();
    found.visit_file(&parsed(file));
    // A message made only of placeholders has no text to look for.
    found.0.into_iter().filter(|text| text.chars().any(char::is_alphabetic)).collect()
}

/// String literals, those inside macros included.
#[derive(Default)]
struct Strings(Vec<String>);

impl<'ast> Visit<'ast> for Strings {
    fn visit_lit_str(&mut self, text: &'ast syn::LitStr) {
        self.0.push(text.value());
    }

    fn visit_macro(&mut self, called: &'ast syn::Macro) {
        self.0.extend(tokens(called.tokens.clone()));
    }
}

fn literals(source: &str) -> Vec<String> {
    tokens(source.parse().expect("a source of tokens"))
}

fn tokens(stream: TokenStream) -> Vec<String> {
    let texts = stream.into_iter().map(|token| match token {
        TokenTree::Group(group) => tokens(group.stream()),
        TokenTree::Literal(literal) => match syn::Lit::new(literal) {
            syn::Lit::Str(text) => vec![text.value()],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    });
    texts.flatten().collect()
}

/// The lines of the page's `text` blocks that show messages. The exit codes come after them.
fn blocks(page: &str) -> BTreeSet<String> {
    let (messages, _) = page.split_once("\n## Exit codes\n").expect("a section on exit codes");
    let shown = messages.split("```text\n").skip(1).filter_map(|rest| rest.split("\n```").next());
    shown.flat_map(str::lines).map(|line| line.trim().to_owned()).collect()
}

/// The names in the first cells of the table below a heading.
fn rows(heading: &str) -> BTreeSet<String> {
    rows_of(PAGE, heading)
}

fn rows_of(page: &str, heading: &str) -> BTreeSet<String> {
    let text = source(page);
    let (_, section) = text.split_once(&format!("{heading}\n")).unwrap_or_else(|| panic!("{page} lacks `{heading}`"));
    let table = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let cells = table.skip(2).filter_map(|row| row.split('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

fn sources(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(folder)).expect("a folder of sources") {
        let entry = entry.expect("a source");
        let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            found.extend(sources(&path));
        } else if path.ends_with(".rs") {
            found.push(path);
        }
    }
    found
}

fn parsed(file: &str) -> syn::File {
    syn::parse_file(&source(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn page() -> String {
    source(PAGE)
}

fn source(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
