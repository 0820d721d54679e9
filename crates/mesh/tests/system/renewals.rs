//! A flow may go on for ever by scheduling its next round.

use sagamesh::Verdict;

use crate::fixtures::schedules::{FIRST, MONTH, Renew, begin};
use crate::probe::Opened;

#[tokio::test]
async fn a_subscription_renews_a_thousand_times() {
    let (_database, bed) = begin(Renew { last: u32::MAX, due: |_| Some(MONTH.into()) }).await;
    assert_eq!(bed.advance(MONTH / 2).await.unwrap(), []);
    assert_eq!(bed.advance(MONTH * 999 + MONTH / 2).await.unwrap(), vec![("renew", Verdict::Handled); 1_000]);
    let renewals = bed.published::<Opened>().await.unwrap();
    for ((before, _), (next, _)) in renewals.iter().zip(&renewals[1..]) {
        assert_eq!((next.correlation_id, next.causation_id, next.hops), (FIRST.id, Some(before.id), 1));
        assert_eq!(next.time.as_offset() - before.time.as_offset(), MONTH);
    }
}
