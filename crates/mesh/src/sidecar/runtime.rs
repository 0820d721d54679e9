//! Registers what a program on a library declares.

use std::sync::Arc;

use serde_json::Value;

use crate::runtime::service::Service;
use crate::sidecar::handler::library::Library;
use crate::sidecar::http::RemoteOperations;

impl Service {
    /// For `meshctl sidecar`: adds the subscribers, sagas, operations and cron schedules of a program on a library.
    #[doc(hidden)]
    #[must_use]
    pub fn with_library(mut self, library: Library) -> Self {
        let program = library.program;
        self.program_health = program.health().cloned();
        self.sagas.extend(self.registry.add_library(&program, library.subscribers));
        #[cfg(feature = "cron")]
        for cron in library.crons {
            self.add_cron(crate::handler::cron::Cron::remote(&program, cron));
        }
        self.only_publishing.extend(library.operations.iter().filter(|it| it.only_publishes).map(|it| it.name));
        for operation in &library.operations {
            let secret = operation.secret.clone();
            self.secrets.insert(operation.name, Arc::new(move |_: &Value| secret.clone()));
        }
        let operations = library.operations;
        let recorded_publishers = library.recorded_publishers;
        self.remote_operations = Some(RemoteOperations { program, operations, recorded_publishers });
        self
    }

    /// For `meshctl sidecar`: names the personal fields of a saga that [`Service::with_library`] has added.
    #[doc(hidden)]
    #[must_use]
    pub fn with_personal_state(mut self, saga: &str, fields: &'static [&'static str]) -> Self {
        if let Some(outline) = self.sagas.iter_mut().find(|outline| outline.name == saga) {
            outline.personal = fields;
        }
        self
    }
}
