//! Stores declarations in the stream `DECLARATIONS`, which keeps the last message of each subject.
//!
//! It is not a key-value bucket, because an operator may not publish to `$KV.>`. Every operator may publish to `mesh.ctl.>`, no
//! service may, and no service's name begins with an underscore.
//!
//! An owner has one record, and its contracts in parts below the server's message size. The parts are named by their digest and
//! written first, so a reader finds the old contracts or the new ones, never a mixture.
//!
//! A record is stored only if the stream has not changed since its writer last read all records. So of two deployments that were
//! checked against the same records, one has to check again. That needs no lock, and no subject that owners share.

use std::collections::BTreeMap;

use anyhow::Context;
use async_nats::HeaderMap;
use async_nats::header::NATS_EXPECTED_LAST_SEQUENCE;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cli_base::clock;
use cli_base::output::say;
use envelope::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use project::contracts::files::{ContractFiles, installed_by};
use project::contracts::folder::hash;
use project::permissions::READ_ONLY;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::history::Parts;
use super::installed::{Installed, Record, in_force};
use crate::broker::{Broker, RequestError};
use crate::jetstream::StreamInfo;
use crate::target::Target;

/// The name of the stream that holds the installed declarations.
pub const STREAM: &str = "DECLARATIONS";
const SUBJECTS: &str = "mesh.ctl._declarations";
/// The stream's `max_bytes`. Set only if the account requires a limit, because the server reserves that much.
const BYTES_MAX: u64 = 16 << 20;
/// Well below the default `max_payload` of 1 MiB, also in Base64.
const PART_BYTES: usize = 256 << 10;
/// The characters that are percent-encoded in an owner's name, so that the name is a single subject token.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'/');
/// JetStream's error for a stream without `max_bytes`, in an account that requires it.
const LIMIT_REQUIRED: u64 = 10_113;
/// JetStream's errors for a message whose expected last sequence is not the stream's.
const WRONG_LAST_SEQUENCE: [u64; 2] = [10_071, 10_164];

/// The records of all owners at one moment.
#[derive(Debug)]
pub struct Snapshot {
    /// The records.
    pub installed: Installed,
    /// The server's clock.
    pub at: Timestamp,
    /// The stream's last sequence before the records were read.
    sequence: u64,
}

/// One project's contracts as they are stored.
#[derive(Serialize, Deserialize)]
struct Stored {
    name: String,
    title: String,
    files: BTreeMap<String, String>,
}

/// Contracts that are ready to be stored.
pub struct Packed(Vec<u8>);

impl Packed {
    /// Serializes the contracts. `None` when they have no files.
    pub fn new(all: &[ContractFiles]) -> anyhow::Result<Option<Self>> {
        let stored = |set: &ContractFiles| {
            // The lock file hashes a file's bytes, so only files that are not UTF-8 are converted.
            let text = |bytes: &[u8]| match str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(_) => String::from_utf8_lossy(&envelope::text::plain(bytes)).into_owned(),
            };
            let files = set.files.iter().map(|(name, bytes)| (name.clone(), text(bytes))).collect();
            Stored { name: set.name.clone(), title: set.title.clone(), files }
        };
        let all: Vec<Stored> = all.iter().filter(|set| !set.files.is_empty()).map(stored).collect();
        Ok(if all.is_empty() { None } else { Some(Self(serde_json::to_vec(&all)?)) })
    }

    /// The digest of the packed contracts, and the number of messages that they are split into.
    pub fn parts(&self) -> Parts {
        Parts { digest: hash(&self.0), count: self.0.len().div_ceil(PART_BYTES) }
    }
}

/// The subject of one of an owner's messages, such as its `record`. The owner's name is escaped.
pub fn subject(owner: &str, rest: &str) -> String {
    format!("{SUBJECTS}.{}.{rest}", utf8_percent_encode(owner, ESCAPED))
}

/// The records of all owners, for a command that can do without them: a key that may not read them gets none, with a notice.
pub async fn read(broker: &Broker) -> anyhow::Result<Installed> {
    match snapshot(broker).await {
        Err(error) if error.downcast_ref().is_some_and(RequestError::is_refused) => {
            say(format_args!("continuing without the installed declarations: {}", error.root_cause()));
            Ok(Installed::default())
        }
        snapshot => Ok(snapshot?.installed),
    }
}

/// Connects as the first of the users that may read the records. A key does not name its user, and gets replies only in that
/// user's inbox. A team's read-only user is tried too.
pub async fn connect(target: &Target, user: &str, others: &[String]) -> anyhow::Result<(Broker, Installed)> {
    let refusal = match read_as(target, user).await {
        Err(error) if error.downcast_ref().is_some_and(RequestError::is_refused) => error,
        read => return read,
    };
    for other in [&[READ_ONLY.to_owned()], others].concat() {
        if let Ok(read) = read_as(target, &other).await {
            return Ok(read);
        }
    }
    Err(refusal
        .context("this needs the operator's key, a read-only key, or the deploy key of one of the project's services"))
}

async fn read_as(target: &Target, user: &str) -> anyhow::Result<(Broker, Installed)> {
    let broker = Broker::connect(target, user).await?;
    let installed = snapshot(&broker).await?.installed;
    Ok((broker, installed))
}

/// The records of all owners; none in a mesh that was set up without them.
pub async fn snapshot(broker: &Broker) -> anyhow::Result<Snapshot> {
    let unreadable = |error: RequestError| error.during("cannot read the installed declarations");
    let records = json!({ "subjects_filter": format!("{SUBJECTS}.*.record") });
    let info: StreamInfo = match broker.api_as(&format!("STREAM.INFO.{STREAM}"), &records).await {
        Err(error) if error.is_not_found() => StreamInfo::default(),
        info => info.map_err(unreadable)?,
    };
    let mut records = Vec::new();
    for subject in info.state.subjects.keys() {
        if let Some((sequence, bytes)) = last(broker, subject).await? {
            let record = serde_json::from_slice::<Record>(&bytes).with_context(|| {
                format!("cannot read {subject} in the stream {STREAM}: was it written by a newer meshctl?")
            })?;
            records.push((std::cmp::Reverse(sequence), record));
        }
    }
    records.sort_by_key(|(sequence, _)| *sequence);
    let installed = Installed(records.into_iter().map(|(_, record)| record).collect());
    Ok(Snapshot { installed, at: info.ts.unwrap_or_else(clock::now), sequence: info.state.last_seq })
}

/// The installed contracts that are [`in_force`].
pub async fn contracts(broker: &Broker, installed: &Installed) -> anyhow::Result<Vec<ContractFiles>> {
    let mut owners = Vec::new();
    for record in &installed.0 {
        let (owner, Some(parts)) = (&record.owner, &record.contracts) else { continue };
        let contracts = unpack(broker, owner, parts).await?.with_context(|| {
            format!(
                "the contracts of {owner} are being replaced, or were deleted: `meshctl streams apply` restores them"
            )
        })?;
        owners.push((record.clone(), contracts));
    }
    in_force(&owners)
}

/// Reads an owner's current or earlier contracts. `None` if a part is missing or damaged.
pub async fn unpack(broker: &Broker, owner: &str, parts: &Parts) -> anyhow::Result<Option<Vec<ContractFiles>>> {
    let mut bytes = Vec::new();
    for subject in subjects(owner, parts) {
        let Some((_, part)) = last(broker, &subject).await? else { return Ok(None) };
        bytes.extend(part);
    }
    if hash(&bytes) != parts.digest {
        return Ok(None);
    }
    let all: Vec<Stored> =
        serde_json::from_slice(&bytes).with_context(|| format!("cannot read the contracts that {owner} installed"))?;
    let unpacked = |Stored { name, title, files }| {
        let files = files.into_iter().map(|(name, text)| (name, text.into_bytes())).collect();
        ContractFiles { name, title, path: installed_by(owner), files }
    };
    Ok(Some(all.into_iter().map(unpacked).collect()))
}

fn subjects(owner: &str, parts: &Parts) -> impl Iterator<Item = String> {
    (0..parts.count).map(move |part| subject(owner, &format!("{}.{part}", parts.digest)))
}

/// The stream sequence and the body of the message on a subject.
async fn last(broker: &Broker, subject: &str) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
    match broker.api(&format!("STREAM.MSG.GET.{STREAM}"), &json!({ "last_by_subj": subject })).await {
        Ok(answer) => {
            let message = &answer["message"];
            let body = STANDARD.decode(message["data"].as_str().unwrap_or_default())?;
            Ok(Some((message["seq"].as_u64().unwrap_or_default(), body)))
        }
        Err(error) if error.is_no_message() => Ok(None),
        Err(error) => Err(error.during("cannot read the installed declarations")),
    }
}

/// Replaces one owner's record, if the records of all owners are still the `expected` ones. Returns whether they were.
pub async fn write(
    broker: &Broker,
    record: &Record,
    contracts: Option<&Packed>,
    expected: &Installed,
) -> anyhow::Result<bool> {
    if let Some(packed) = contracts {
        for (subject, bytes) in subjects(&record.owner, &packed.parts()).zip(packed.0.chunks(PART_BYTES)) {
            publish(broker, &subject, HeaderMap::new(), bytes.to_vec()).await.map_err(not_stored)?;
        }
    }
    loop {
        let Snapshot { installed, sequence, .. } = snapshot(broker).await?;
        if installed != *expected {
            return Ok(false);
        }
        let mut headers = HeaderMap::new();
        headers.insert(NATS_EXPECTED_LAST_SEQUENCE, sequence.to_string());
        match publish(broker, &subject(&record.owner, "record"), headers, serde_json::to_vec(record)?).await {
            Err(RequestError::Api { code, .. }) if WRONG_LAST_SEQUENCE.contains(&code) => {}
            stored => return stored.map(|()| true).map_err(not_stored),
        }
    }
}

/// Removes the contracts that an owner's previous record referred to, and its new one does not.
pub async fn remove_unused(broker: &Broker, before: Option<&Record>, record: &Record) -> anyhow::Result<()> {
    let unused = before.into_iter().flat_map(Record::all_parts).filter(|old| record.all_parts().all(|it| it != *old));
    for subject in Vec::from_iter(unused.flat_map(|parts| subjects(&record.owner, parts))) {
        let removed = match broker.api(&format!("STREAM.PURGE.{STREAM}"), &json!({ "filter": subject })).await {
            // A deploy user may not purge, because a purge cannot be limited to its own subjects. It empties the part instead.
            Err(RequestError::Refused(_)) => publish(broker, &subject, HeaderMap::new(), Vec::new()).await,
            purged => purged.map(drop),
        };
        removed.map_err(|error| error.during("cannot remove old contracts"))?;
    }
    Ok(())
}

fn not_stored(error: RequestError) -> anyhow::Error {
    error.during(format!("cannot store the declarations in the stream {STREAM}"))
}

/// Creates the stream if it is missing, and gives it at least `replicas` replicas.
pub async fn prepare(broker: &Broker, replicas: u64) -> anyhow::Result<()> {
    let (action, mut config) = match broker.stream_info(STREAM).await {
        Ok(info) if info.config["num_replicas"].as_u64() >= Some(replicas) => return Ok(()),
        Ok(info) => ("UPDATE", info.config),
        Err(error) if error.is_not_found() => {
            let config = json!({
                "name": STREAM,
                "description": "What `meshctl streams apply` installed, by owner",
                "subjects": [format!("{SUBJECTS}.>")],
                "storage": "file",
                "discard": "new",
                "max_msgs_per_subject": 1,
            });
            ("CREATE", config)
        }
        Err(error) => return Err(not_stored(error)),
    };
    config["num_replicas"] = replicas.into();
    let subject = format!("STREAM.{action}.{STREAM}");
    match broker.api(&subject, &config).await {
        Err(RequestError::Api { code: LIMIT_REQUIRED, .. }) => {
            config["max_bytes"] = BYTES_MAX.into();
            broker.api(&subject, &config).await.map(drop).map_err(not_stored)
        }
        // A deploy user leaves the replicas to the platform.
        Err(RequestError::Refused(_)) if action == "UPDATE" => Ok(()),
        done => done.map(drop).map_err(not_stored),
    }
}

async fn publish(broker: &Broker, subject: &str, headers: HeaderMap, body: Vec<u8>) -> Result<(), RequestError> {
    let ack: Value =
        serde_json::from_slice(&broker.request_with_headers(subject, headers, body).await?).unwrap_or_default();
    match (ack.get("error"), ack["stream"] == STREAM) {
        (Some(error), _) => Err(RequestError::of_api(error)),
        (None, true) => Ok(()),
        (None, false) => Err(RequestError::Unreadable { subject: subject.to_owned(), why: ack.to_string() }),
    }
}
