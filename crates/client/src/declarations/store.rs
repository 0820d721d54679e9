//! Stores declarations in the stream `DECLARATIONS`, which keeps the last message of each subject.
//!
//! It is not a key-value bucket, because an operator may not publish to `$KV.>`. Every operator may publish to `mesh.ctl.>`, no
//! service may, and no service's name begins with an underscore.
//!
//! An owner has one record, and its contracts in parts below the server's message size. The parts are named by their digest and
//! written first, so a reader finds the old contracts or the new ones, never a mixture.

use std::collections::BTreeMap;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cli_base::json;
use cli_base::output::say;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use project::contracts::files::ContractFiles;
use project::contracts::folder::hash;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::installed::{Installed, Parts, Record};
use crate::broker::{Broker, RequestError};
use crate::jetstream::StreamInfo;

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
                Err(_) => String::from_utf8_lossy(&json::plain(bytes)).into_owned(),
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

/// The records of all owners; none in a mesh that was set up without them.
pub async fn read(broker: &Broker) -> anyhow::Result<Installed> {
    let unreadable = |error: RequestError| error.during("cannot read the installed declarations");
    let records = json!({ "subjects_filter": format!("{SUBJECTS}.*.record") });
    let info: StreamInfo = match broker.api_as(&format!("STREAM.INFO.{STREAM}"), &records).await {
        Err(error) if error.is_not_found() => return Ok(Installed::default()),
        Err(error) if error.is_refused() => {
            say(format_args!("continuing without the installed declarations: {error}"));
            return Ok(Installed::default());
        }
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
    Ok(Installed(records.into_iter().map(|(_, record)| record).collect()))
}

/// The installed contracts, once per project. A project's own installation wins over a copy applied by another owner.
pub async fn contracts(broker: &Broker, installed: &Installed) -> anyhow::Result<Vec<ContractFiles>> {
    let mut all = BTreeMap::new();
    for record in &installed.0 {
        for Stored { name, title, files } in unpack(broker, record).await? {
            if name == record.owner || !all.contains_key(&name) {
                let files = files.into_iter().map(|(name, text)| (name, text.into_bytes())).collect();
                let path = format!("(installed by {})", record.owner).into();
                all.insert(name.clone(), ContractFiles { name, title, path, files });
            }
        }
    }
    Ok(all.into_values().collect())
}

async fn unpack(broker: &Broker, Record { owner, contracts, .. }: &Record) -> anyhow::Result<Vec<Stored>> {
    let Some(Parts { digest, count }) = contracts else { return Ok(Vec::new()) };
    let mut bytes = Vec::new();
    for part in 0..*count {
        let found = last(broker, &subject(owner, &format!("{digest}.{part}"))).await?;
        let gone = || {
            format!(
                "the contracts of {owner} are being replaced, or were deleted: `meshctl streams apply` restores them"
            )
        };
        bytes.extend(found.with_context(gone)?.1);
    }
    serde_json::from_slice(&bytes).with_context(|| format!("cannot read the contracts that {owner} installed"))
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

/// Replaces one owner's record; `before` is its previous record. The stream gets at least `replicas` replicas.
pub async fn write(
    broker: &Broker,
    (record, before): (&Record, Option<&Record>),
    contracts: Option<&Packed>,
    replicas: u64,
) -> Result<(), RequestError> {
    prepare(broker, replicas).await?;
    if let Some(packed) = contracts {
        let digest = packed.parts().digest;
        for (part, bytes) in packed.0.chunks(PART_BYTES).enumerate() {
            publish(broker, &subject(&record.owner, &format!("{digest}.{part}")), bytes.to_vec()).await?;
        }
    }
    publish(broker, &subject(&record.owner, "record"), json!(record).to_string().into_bytes()).await?;
    if let Some(old) = before.filter(|before| before.contracts != record.contracts).and_then(|it| it.contracts.as_ref())
    {
        let filter = subject(&record.owner, &format!("{}.*", old.digest));
        match broker.api(&format!("STREAM.PURGE.{STREAM}"), &json!({ "filter": filter })).await {
            // A deploy user may not purge, because a purge cannot be limited to its own subjects. The old parts are unused.
            Ok(_) | Err(RequestError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn prepare(broker: &Broker, replicas: u64) -> Result<(), RequestError> {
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
        Err(error) => return Err(error),
    };
    config["num_replicas"] = replicas.into();
    let subject = format!("STREAM.{action}.{STREAM}");
    match broker.api(&subject, &config).await {
        Err(RequestError::Api { code: LIMIT_REQUIRED, .. }) => {
            config["max_bytes"] = BYTES_MAX.into();
            broker.api(&subject, &config).await.map(drop)
        }
        done => done.map(drop),
    }
}

async fn publish(broker: &Broker, subject: &str, body: Vec<u8>) -> Result<(), RequestError> {
    let ack: Value = serde_json::from_slice(&broker.request(subject, body).await?).unwrap_or_default();
    match (ack.get("error"), ack["stream"] == STREAM) {
        (Some(error), _) => Err(RequestError::of_api(error)),
        (None, true) => Ok(()),
        (None, false) => Err(RequestError::Unreadable { subject: subject.to_owned(), why: ack.to_string() }),
    }
}
