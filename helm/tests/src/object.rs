//! Parses rendered Kubernetes objects, with accessors for the fields that tests check.

use std::fmt;

use serde_json::Value;

/// All objects of one rendering, hooks and tests included.
#[derive(Debug, Clone, PartialEq)]
pub struct Manifest(Vec<Object>);

/// One Kubernetes object.
#[derive(Clone, PartialEq)]
pub struct Object(pub Value);

impl Manifest {
    /// Reads what `helm template` prints.
    ///
    /// # Errors
    /// If the text is not valid YAML.
    pub fn parse(text: &str) -> Result<Self, String> {
        let documents: Vec<Value> = serde_saphyr::from_multiple(text).map_err(|error| error.to_string())?;
        Ok(Self(documents.into_iter().filter(|document| !document.is_null()).map(Object).collect()))
    }

    /// Every object.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.0.iter()
    }

    /// The objects of a kind.
    pub fn of(&self, kind: &str) -> Vec<&Object> {
        self.0.iter().filter(|object| object.kind() == kind).collect()
    }

    /// The one object of this kind and name.
    ///
    /// # Panics
    /// If there is no such object; the message lists the existing ones.
    #[must_use]
    pub fn the(&self, kind: &str, name: &str) -> &Object {
        let found = self.0.iter().position(|object| object.kind() == kind && object.name() == name);
        assert!(found.is_some(), "no {kind} {name} among {:?}", self.0);
        &self.0[found.unwrap_or_default()]
    }

    /// The Jobs that Helm runs as hooks on this event, in its order: by weight, then by name.
    pub fn hook_jobs(&self, event: &str) -> Vec<&Object> {
        let mut jobs = self.of("Job");
        jobs.retain(|job| job.runs_on(event));
        jobs.sort_by_key(|job| (job.hook_weight(), job.name()));
        jobs
    }

    /// The objects that hold pods, a bare pod included.
    pub fn workloads(&self) -> impl Iterator<Item = &Object> {
        self.0.iter().filter(|object| object.pod().is_object())
    }
}

impl Object {
    /// The object's kind.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.0["kind"].as_str().unwrap_or_default()
    }

    /// The object's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// The field at a JSON pointer; null if there is none.
    #[must_use]
    pub fn at(&self, pointer: &str) -> &Value {
        self.0.pointer(pointer).unwrap_or(&Value::Null)
    }

    /// The pod spec of a Pod or of a workload's template; null if there is none.
    #[must_use]
    pub fn pod(&self) -> &Value {
        match self.kind() {
            "Pod" => self.at("/spec"),
            "CronJob" => self.at("/spec/jobTemplate/spec/template/spec"),
            _ => self.at("/spec/template/spec"),
        }
    }

    /// All containers, including init containers.
    #[must_use]
    pub fn containers(&self) -> Vec<&Value> {
        let of = |name: &str| self.pod()[name].as_array().map(Vec::as_slice).unwrap_or_default().iter();
        of("initContainers").chain(of("containers")).collect()
    }

    /// The container with this name.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn container(&self, name: &str) -> &Value {
        let found = self.containers().into_iter().find(|container| container["name"] == name);
        assert!(found.is_some(), "{self:?} has no container {name}");
        found.unwrap_or(&Value::Null)
    }

    /// Whether the object is a Helm hook.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        self.0["metadata"]["annotations"]["helm.sh/hook"].is_string()
    }

    /// Whether the object is a hook of this event, such as `pre-upgrade`.
    #[must_use]
    pub fn runs_on(&self, event: &str) -> bool {
        let events = self.at("/metadata/annotations/helm.sh~1hook").as_str().unwrap_or_default();
        events.split(',').any(|listed| listed == event)
    }

    /// The weight of a hook. Lighter ones run first.
    #[must_use]
    pub fn hook_weight(&self) -> i64 {
        let weight = self.at("/metadata/annotations/helm.sh~1hook-weight").as_str();
        weight.and_then(|weight| weight.parse().ok()).unwrap_or_default()
    }

    /// An environment variable of a container; null if it is not set.
    #[must_use]
    pub fn variable<'a>(container: &'a Value, name: &str) -> &'a Value {
        let variables = container["env"].as_array().map(Vec::as_slice).unwrap_or_default();
        variables.iter().find(|variable| variable["name"] == name).unwrap_or(&Value::Null)
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}
