//! The customers and products that `meshctl dev` creates, by the seed requests of `mesh.toml`.

use uuid::Uuid;

/// A customer who can pay.
pub const RICH: Uuid = Uuid::from_u128(0x1111_1111_1111_4111_8111_1111_1111_1111);
/// A customer who cannot.
pub const POOR: Uuid = Uuid::from_u128(0x2222_2222_2222_4222_8222_2222_2222_2222);
/// A product in stock.
pub const PLENTY: &str = "mug";
/// A product that is out of stock.
pub const SOLD_OUT: &str = "poster";
/// The currency of everything here.
pub const CURRENCY: &str = "EUR";
