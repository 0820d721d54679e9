//! Tests the transaction that handlers receive.

use std::sync::Arc;

use crate::base::clock::System;
use crate::base::lifecycle::Lifecycle;
use crate::base::metrics::Exposition;
use crate::postgres::schema;
use crate::{Mesh, ServiceContext};

#[test]
fn a_compensation_is_counted_once_it_is_committed() {
    // Run on one thread, because the metrics recorder is thread-local.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let text = Exposition::of(|| {
        runtime.block_on(async {
            let database = schema::migrated().await;
            let context = ServiceContext::new("shop", "1.2.3", Arc::new(System));
            let mesh = Mesh::new(database.pool().clone(), context, Lifecycle::new());
            for is_committed in [false, true] {
                let mut tx = mesh.begin("cancel_order", mesh.context().clock.draw_id()).await.unwrap();
                tx.compensates("cancel");
                if is_committed {
                    tx.commit().await.unwrap();
                }
            }
        });
    });
    assert!(text.contains("saga_compensation_total{action=\"cancel\"} 1\n"), "{text}");
}
