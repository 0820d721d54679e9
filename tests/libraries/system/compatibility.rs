//! Holds the comparer of schemas against the real decoders: what it passes must decode, and a harmless edit must pass.

mod schemas;

use std::collections::BTreeMap;

use fastrand::Rng;
use project::contracts::compatible::{losses, problems, unmet};
use rig::{Project, checkout};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::suite::language::{python_project, succeeds};

const SEED: u64 = 105;
const SCHEMAS: usize = 60;
const EDITS: usize = 40;
const BODIES: usize = 4;

/// `source` has every schema as an event, `reader` gets a need for each, and the two others get their types.
const PROJECT: &str = "
project.name = 'decoders'
services.source = { command = ['none'], subscribers = 'source.toml' }
services.reader = { command = ['none'], subscribers = 'reader.toml' }
services.python = { command = ['none'], describe = ['sh', 'describe.sh', 'python'], subscribers = 'python.toml', types = 'events.py' }
services.node = { command = ['none'], describe = ['sh', 'describe.sh', 'node'], subscribers = 'node.toml', types = 'events.ts' }
";
const DESCRIBE: &str = r#"echo '{"protocol": 1, "service": "'$1'"}' > "$MESH_DESCRIPTION""#;
const PYDANTIC: &str = "
import json, events, pydantic
def decodes(name, body):
    try:
        return bool(getattr(events, name).model_validate_json(json.dumps(body)))
    except pydantic.ValidationError:
        return False
print(json.dumps([decodes(*trial) for trial in json.load(open('trials.json'))]))
";
const ZOD: &str = "
import * as events from './events.ts';
import trials from './trials.json';
console.log(JSON.stringify(trials.map(([name, body]) => events[name].schema.safeParse(body).success)));
";

#[derive(Serialize, Deserialize, JsonSchema)]
struct Parcel {
    id: Uuid,
    sender: Option<Uuid>,
    kilos: u8,
    class: Class,
    prices: BTreeMap<String, i16>,
    parts: Vec<(bool, Payment)>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Class {
    Air,
    Sea,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Payment {
    Card { digits: u16, holder: Option<String> },
    Bank { mandate: Uuid },
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Invoice {
    id: Uuid,
    payment: Payment,
    lines: Vec<Line>,
    by_class: Option<BTreeMap<String, Line>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Line {
    count: i8,
    class: Option<Class>,
    parcels: Vec<Uuid>,
}

/// A schema that a subscriber reads, and its type in Rust if it has one.
struct Reader {
    schema: Value,
    serde: Option<fn(&Value) -> bool>,
}

impl Reader {
    fn of_type<T: JsonSchema + DeserializeOwned>() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
        let mut schema = settings.into_generator().into_root_schema_for::<T>().to_value();
        sagamesh_contracts::contract::never_null(&mut schema);
        Self { schema, serde: Some(|body| T::deserialize(body).is_ok()) }
    }
}

/// A body of an edited schema, for the reader of this number.
#[derive(Debug)]
struct Trial {
    reader: usize,
    edited: Value,
    body: Value,
    passes: bool,
}

/// Syncs a project that has each reader's schema as an event.
async fn project_of(readers: &mut [Reader]) -> Project {
    let project = python_project().await;
    let mut events = Vec::new();
    let mut subscribers = String::new();
    for (number, Reader { schema, .. }) in readers.iter_mut().enumerate() {
        let event = format!("source.e{number}.v1");
        schema["$id"] = json!(format!("urn:mesh:schema:source.e{number}:1:1"));
        schema["x-event"] = json!({ "type": event, "publisher": "source", "key": "id", "outcome": ["entry", "end"] });
        project.write(&format!("contracts/schemas/source.e{number}/v1/r1.schema.json"), &schema.to_string());
        subscribers += &format!("subscribers.e{number} = {{ event = '{event}', url = '/' }}\n");
        events.push(event);
    }
    let publishers = format!("publishers.all = {events:?}");
    let files = [("mesh.toml", PROJECT), ("describe.sh", DESCRIBE), ("decode.py", PYDANTIC), ("decode.ts", ZOD)];
    for (file, text) in files.into_iter().chain([("source.toml", &*publishers), ("reader.toml", &subscribers)]) {
        project.write(file, text);
    }
    project.expect(0, "sync").await;
    project
}

fn trials_of(rng: &mut Rng, reader: usize, schema: &Value, generated_need: &Value) -> Vec<Trial> {
    let mut trials = Vec::new();
    for round in 0..EDITS {
        let mut edited = schema.clone();
        let is_harmless = round % 4 == 0;
        for _ in 0..rng.u8(1..=2) {
            if is_harmless { schemas::edit_harmlessly(rng, &mut edited) } else { schemas::edit(rng, &mut edited) }
        }
        // The gate knows a subscriber by a generated need, or by its copy of another team's schema.
        let of_gate = |need| [unmet("body", need, &edited), losses(Some(need), schema, &edited)].concat();
        let refusals = [problems(schema, &edited), of_gate(generated_need), of_gate(schema)];
        assert!(!is_harmless || refusals.concat().is_empty(), "{refusals:?}\nfrom {schema}\nto {edited}");
        // The reader's schema may also be the later revision.
        let passes = refusals.iter().any(Vec::is_empty) || problems(&edited, schema).is_empty();
        trials.extend((0..BODIES).map(|_| Trial {
            reader,
            body: schemas::body(rng, &edited),
            edited: edited.clone(),
            passes,
        }));
    }
    trials
}

#[tokio::test]
async fn whatever_passes_decodes_and_a_harmless_edit_passes() {
    let mut rng = Rng::with_seed(SEED);
    let mut readers = Vec::from_iter((0..SCHEMAS).map(|_| Reader { schema: schemas::event(&mut rng), serde: None }));
    readers.extend((0..4).flat_map(|_| [Reader::of_type::<Parcel>(), Reader::of_type::<Invoice>()]));
    let project = project_of(&mut readers).await;
    let mut trials = Vec::new();
    for (number, reader) in readers.iter().enumerate() {
        let need = project.read(&format!("contracts/needs/reader/source.e{number}.v1.schema.json"));
        trials.extend(trials_of(&mut rng, number, &reader.schema, &need.parse().unwrap()));
    }

    let named: Value = trials.iter().map(|trial| json!([format!("E{}", trial.reader), trial.body])).collect();
    project.write("trials.json", &named.to_string());
    let library = checkout("libraries/typescript/src/index.ts");
    let bundle = format!(
        "NODE_PATH=../node_modules esbuild decode.ts --bundle --platform=node '--alias:sagamesh={}' --outfile=decode.cjs",
        library.display()
    );
    let run = async |line: &str| -> Vec<bool> {
        serde_json::from_str(&succeeds(&project, &project.root, line).await).unwrap()
    };
    let with_serde = |trial: &Trial| readers[trial.reader].serde.is_none_or(|decodes| decodes(&trial.body));
    for (decoder, decoded) in [
        ("pydantic", run("python3 decode.py").await),
        ("zod", run(&format!("{bundle} && node decode.cjs")).await),
        ("serde", trials.iter().map(with_serde).collect()),
    ] {
        let failed = Vec::from_iter(trials.iter().zip(decoded).filter(|(_, decoded)| !decoded).map(|(trial, _)| trial));
        for Trial { reader, edited, body, passes } in &failed {
            assert!(!passes, "{decoder} cannot read {body}\nof {edited}\nas {}", readers[*reader].schema);
        }
        assert!(failed.len() > 100, "only {} bodies fail in {decoder}, so the edits show little", failed.len());
    }
}
