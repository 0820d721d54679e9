//! Tests the inbox claims.

use super::*;
use crate::postgres::schema;

/// Two messages of one occurrence are one delivery, even within one batch.
#[tokio::test]
async fn of_two_claims_of_one_delivery_in_one_transaction_the_first_is_ours() {
    let database = schema::migrated().await;
    let connection = &mut database.pool().acquire().await.unwrap();
    let claimant =
        |id: u128, subscriber| Claimant { event_id: Uuid::from_u128(id), subscriber, key: "key", content: Content(0) };
    let claimants = [claimant(1, "a"), claimant(2, "a"), claimant(1, "a"), claimant(1, "b")];
    assert_eq!(claim_all(connection, &claimants).await.unwrap(), [true, true, false, true]);
    assert_eq!(claim_all(connection, &claimants).await.unwrap(), [false; 4]);
}
