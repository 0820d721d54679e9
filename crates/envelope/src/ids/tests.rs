//! Tests that derived ids are stable, distinct, and ordered by the time of their root.

use proptest::prelude::*;

use super::*;

const CAUSE: Uuid = Uuid::from_u128(0x01890a5d_ac96_774b_bcce_b302099a8057);

/// Computed independently:
///
/// ```python
/// import hashlib, struct, uuid
/// def derive(family, cause, emitter, last):
///     parts = [family, cause.bytes, emitter, last]
///     h = hashlib.sha256(b''.join(struct.pack('>Q', len(p)) + p for p in parts)).digest()
///     return uuid.UUID(bytes=cause.bytes[:6] + bytes([h[0] & 15 | 128, h[1], h[2] & 63 | 128]) + h[3:10])
/// c = uuid.UUID('01890a5d-ac96-774b-bcce-b302099a8057')
/// print(derive(b'mesh.event.1', c, b'payments/charge-customer', struct.pack('>I', 0)))
/// print(derive(b'mesh.named.1', c, b'payments/charge-customer', b'payment'))
/// print(derive(b'mesh.major.1', c, b'', struct.pack('>H', 2)))
/// ```
#[test]
fn the_derivation_is_frozen() {
    let emitter = "payments/charge-customer";
    assert_eq!(derive(CAUSE, emitter, 0).to_string(), "01890a5d-ac96-8984-bc2f-bf0abe7b0405");
    assert_eq!(derive_named(CAUSE, emitter, "payment").to_string(), "01890a5d-ac96-8082-9e59-c5cf5a328360");
    assert_eq!(of_major(CAUSE, 2).to_string(), "01890a5d-ac96-8ad1-a8e2-813642f8c99d");
    assert_eq!(of_major(CAUSE, 1), CAUSE, "the id that it had before there were two");
}

/// A newer build that handles a redelivery publishes the same events under the same ids.
#[test]
fn the_build_does_not_change_the_id() {
    let plain = derive(CAUSE, "payments/charge-customer", 3);
    assert_eq!(derive(CAUSE, "payments/charge-customer@1.4.0", 3), plain);
    assert_eq!(derive(CAUSE, "payments/charge-customer@1.5.0", 3), plain);
}

/// The UUIDv7 of RFC 9562, appendix A.6: 2022-02-22T19:22:22Z.
#[test]
fn the_millisecond_is_the_leading_48_bits() {
    assert_eq!(millis(Uuid::from_u128(0x017F22E2_79B0_7CC3_98C4_DC0C0C07398F)), 1_645_557_742_000);
    assert_eq!(millis(Uuid::max()), (1 << 48) - 1);
    assert_eq!(millis(Uuid::nil()), 0);
}

proptest! {
    #[test]
    fn a_derived_id_is_a_version_8_uuid_with_the_time_of_its_root(cause: u128, emitter in "[a-z/@.-]{0,20}", ordinal: u32) {
        let cause = Uuid::from_u128(cause);
        let first = derive(cause, &emitter, ordinal);
        let second = derive(first, &emitter, ordinal);
        for id in [first, second, derive_named(cause, &emitter, "refund")] {
            prop_assert_eq!(id.get_version_num(), 8);
            prop_assert_eq!(id.get_variant(), uuid::Variant::RFC4122);
            prop_assert_eq!(millis(id), millis(cause));
        }
        prop_assert_eq!(derive(cause, &emitter, ordinal), first);
        prop_assert_ne!(first, second);
    }

    #[test]
    fn different_inputs_give_different_ids(
        a in ("[a-c/]{0,4}", 0_u32..4),
        b in ("[a-c/]{0,4}", 0_u32..4),
    ) {
        prop_assert_eq!(derive(CAUSE, &a.0, a.1) == derive(CAUSE, &b.0, b.1), a == b);
        // Moving characters from one part to the next must not collide, nor the two families with each other.
        let named = |(emitter, label): &(String, u32)| derive_named(CAUSE, emitter, &label.to_string());
        prop_assert_eq!(named(&a) == named(&b), a == b);
        prop_assert_ne!(derive(CAUSE, &a.0, a.1), derive_named(CAUSE, &a.0, &String::from_utf8_lossy(&a.1.to_be_bytes())));
        let joined = format!("{}{}", a.0, b.0);
        prop_assert_eq!(derive_named(CAUSE, &a.0, &b.0) == derive_named(CAUSE, &joined, ""), b.0.is_empty());
    }
}

/// Computed independently: `uuid.uuid5(uuid.NAMESPACE_URL, 'urn:mesh:flow:' + key)` in Python.
#[test]
fn the_flow_id_of_a_key_is_frozen() {
    assert_eq!(flow("BK-7Q2X").to_string(), "c8567ccf-e62e-5ef9-bbcf-b28ef1515996");
    assert_eq!(flow("bk-7q2x").to_string(), "ca1351d2-b4ab-5b35-a5d7-2389742ab1f8");
    assert_eq!(flow("42").to_string(), "2bf78370-70c1-5fc8-aeef-ba177c64ad09");
    assert_eq!(flow(&CAUSE.to_string()), CAUSE);
    assert_eq!(flow(&CAUSE.to_string().to_uppercase()), CAUSE);
}
