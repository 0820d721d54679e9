//! The shop's catalogue, read from the committed files in `catalogue/`.

pub use contracts::catalogue::{Action, FactEntry, Reaction, ServiceEntry};

const FILES: [(&str, &str); 4] = [
    ("orders", include_str!("../catalogue/orders.json")),
    ("payments", include_str!("../catalogue/payments.json")),
    ("inventory", include_str!("../catalogue/inventory.json")),
    ("notifications", include_str!("../catalogue/notifications.json")),
];

/// Why there is no entry.
#[derive(Debug, thiserror::Error)]
pub enum CatalogueError {
    /// No file for this service.
    #[error("the catalogue has no service named {0:?}")]
    UnknownService(String),
    /// The file is not an entry.
    #[error("the catalogue entry of {service} cannot be read")]
    Malformed {
        /// Whose file.
        service: String,
        /// What is wrong.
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
/// When there is none, or its file is not an entry.
pub fn service(name: &str) -> Result<ServiceEntry, CatalogueError> {
    let file = FILES.iter().find(|(service, _)| *service == name);
    let (_, text) = file.ok_or_else(|| CatalogueError::UnknownService(name.to_owned()))?;
    parse(name, text)
}

/// All entries.
///
/// # Errors
/// When a file is not an entry.
pub fn services() -> Result<Vec<ServiceEntry>, CatalogueError> {
    FILES.iter().map(|(name, text)| parse(name, text)).collect()
}

fn parse(service: &str, text: &str) -> Result<ServiceEntry, CatalogueError> {
    serde_json::from_str(text).map_err(|source| CatalogueError::Malformed { service: service.to_owned(), source })
}
