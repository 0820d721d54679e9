//! The shop's catalogue, read from the committed files in `catalogue/`.

pub use sagamesh_contracts::catalogue::{Action, EventEntry, Reaction, ServiceEntry};

const FILES: [(&str, &str); 4] = [
    ("orders", include_str!("../catalogue/orders.json")),
    ("payments", include_str!("../catalogue/payments.json")),
    ("inventory", include_str!("../catalogue/inventory.json")),
    ("notifications", include_str!("../catalogue/notifications.json")),
];

/// Why a catalogue entry cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum CatalogueError {
    /// No file for this service.
    #[error("the catalogue has no service named {0:?}")]
    UnknownService(String),
    /// The file is not a valid entry.
    #[error("the catalogue entry of {service} cannot be read")]
    Malformed {
        /// The service that the file belongs to.
        service: String,
        /// The parse error.
        source: serde_json::Error,
    },
}

/// The services that have an entry.
pub fn names() -> impl Iterator<Item = &'static str> {
    FILES.iter().map(|(name, _)| *name)
}

/// The entry of one service.
///
/// # Errors
/// When the service is unknown or its file is malformed.
pub fn service(name: &str) -> Result<ServiceEntry, CatalogueError> {
    let file = FILES.iter().find(|(service, _)| *service == name);
    let (_, text) = file.ok_or_else(|| CatalogueError::UnknownService(name.to_owned()))?;
    parse(name, text)
}

/// All entries.
///
/// # Errors
/// When a file is malformed.
pub fn services() -> Result<Vec<ServiceEntry>, CatalogueError> {
    FILES.iter().map(|(name, text)| parse(name, text)).collect()
}

fn parse(service: &str, text: &str) -> Result<ServiceEntry, CatalogueError> {
    serde_json::from_str(text).map_err(|source| CatalogueError::Malformed { service: service.to_owned(), source })
}
