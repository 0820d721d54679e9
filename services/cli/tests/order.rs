//! What `shop order` says when it cannot reach the shop.

use std::process::Command;

#[test]
fn a_failure_names_the_service_and_the_cause() {
    for (flag, address, code, texts) in [
        ("--orders-url", "http://127.0.0.1:1", 3, ["orders does not answer", "refused"]),
        ("--nats-url", "nats://127.0.0.1:1", 2, ["orders", "address"]),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_shop")).args(["order", flag, address]).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{printed}");
        assert!(texts.iter().all(|text| printed.contains(text)), "{printed}");
    }
}
