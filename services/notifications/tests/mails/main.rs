//! Tests the path from events to mails, with a real nats-server and a real mail server.

#![expect(clippy::unwrap_used, reason = "steps that several tests share fail a test as the tests themselves do")]

mod slow;
mod world;

use std::time::Duration;

use events::{CancelReason, Currency, Money, OrderCancelled, OrderConfirmed, OrderCreated, OrderLine, RefundIssued};
use events::{RefundReason, Sku};
use sagamesh_testkit::smtp::Conduct;
use sagamesh_testkit::{Smtp, wait};
use serde_json::json;
use uuid::Uuid;

use world::{PATIENCE, World};

const ORDER: Uuid = Uuid::from_u128(0x0d);
const CUSTOMER: Uuid = Uuid::from_u128(0xc0);
const CREATED: Uuid = Uuid::from_u128(0xF1);
const CONFIRMED: Uuid = Uuid::from_u128(0xF2);
const CANCELLED: Uuid = Uuid::from_u128(0xF3);
const REFUNDED: Uuid = Uuid::from_u128(0xF4);

fn money() -> Money {
    Money::new(1999, Currency::parse("EUR").unwrap()).unwrap()
}

fn created() -> OrderCreated {
    let line = OrderLine { sku: Sku::parse("cup").unwrap(), quantity: 1, unit_price: money() };
    OrderCreated { order_id: ORDER, customer_id: CUSTOMER, total: money(), lines: vec![line] }
}

fn confirmed() -> OrderConfirmed {
    OrderConfirmed { order_id: ORDER }
}

fn cancelled() -> OrderCancelled {
    OrderCancelled { order_id: ORDER, reason: CancelReason::OutOfStock }
}

fn refunded() -> RefundIssued {
    let payment_id = Uuid::from_u128(2);
    let refund_id = Uuid::from_u128(3);
    let reason = RefundReason::InventoryFailed;
    RefundIssued { order_id: ORDER, payment_id, refund_id, amount: money(), reason }
}

/// The ids of the mails that went out, in order.
fn ids(smtp: &Smtp) -> Vec<String> {
    let mails = smtp.mails().unwrap();
    mails.iter().map(|mail| mail.header("Message-ID").unwrap_or_default().to_owned()).collect()
}

fn id(event: Uuid) -> String {
    format!("<{event}@notifications.shop.example>")
}

#[tokio::test]
async fn each_event_sends_one_mail_however_often_it_is_delivered() {
    let world = World::start().await;
    let smtp = Smtp::start().await.unwrap();
    let running = world.run(&smtp).await;
    for copy in ["a", "b"] {
        world.publish(&created(), CREATED, copy).await;
        world.publish(&cancelled(), CANCELLED, copy).await;
        world.publish(&refunded(), REFUNDED, copy).await;
    }
    world.until_acknowledged().await;
    assert_eq!(ids(&smtp), [id(CANCELLED), id(REFUNDED)]);
    let mails = smtp.mails().unwrap();
    for mail in &mails {
        assert_eq!(mail.to, [format!("{CUSTOMER}@customers.example")]);
        assert_eq!(mail.from, "shop@shop.example");
        // The date is the event's time, not the time of sending.
        assert!(mail.header("Date").unwrap().starts_with("Thu, 01 Jan 1970 00:00:00"), "{mail:?}");
    }
    for (mail, words) in mails.iter().zip(["we do not have everything that you ordered", "gave you back 19.99 EUR"]) {
        let text = mail.content.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains(words), "{text}");
    }
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_mail_is_held_back_until_order_created_arrives() {
    let world = World::start().await;
    let smtp = Smtp::start().await.unwrap();
    let running = world.run(&smtp).await;
    world.publish(&confirmed(), CONFIRMED, "a").await;
    world.until_acknowledged().await;
    assert_eq!(ids(&smtp), [] as [String; 0]);
    world.publish(&created(), CREATED, "a").await;
    world.until_acknowledged().await;
    world.publish(&confirmed(), CONFIRMED, "b").await;
    world.publish(&created(), CREATED, "b").await;
    world.until_acknowledged().await;
    assert_eq!(ids(&smtp), [id(CONFIRMED)]);
    running.stop().await.unwrap();
}

/// The first held-back mail has been sent by the time that the second is refused.
#[tokio::test]
async fn a_refused_held_back_mail_does_not_resend_the_others() {
    second_of_two_held_back_mails_is_refused(async |_, _| {}).await;
}

#[tokio::test]
async fn a_sent_held_back_mail_is_not_resent_when_recording_it_fails() {
    second_of_two_held_back_mails_is_refused(async |world, smtp| {
        let sent = || async { if ids(smtp).is_empty() { Err("none") } else { Ok(()) } };
        wait::until("the first mail", PATIENCE, sent).await.unwrap();
        world.touch_recipient(ORDER).await;
    })
    .await;
}

/// The server delays its reply to the first mail; `meanwhile` starts before that reply.
async fn second_of_two_held_back_mails_is_refused(meanwhile: impl AsyncFnOnce(&World, &Smtp)) {
    let world = World::start().await;
    let smtp = Smtp::start().await.unwrap();
    let running = world.run(&smtp).await;
    world.publish(&cancelled(), CANCELLED, "a").await;
    world.publish(&refunded(), REFUNDED, "a").await;
    world.until_acknowledged().await;
    smtp.answer_recipients_after(1, "451 come back later").unwrap();
    smtp.behave(Some(Conduct::AnswersAfter(Duration::from_secs(2)))).unwrap();
    world.publish(&created(), CREATED, "a").await;
    meanwhile(&world, &smtp).await;
    wait::until("two failed attempts", PATIENCE, || async {
        let entry = world.entry("remember-customer", CREATED).await;
        if entry["history"].as_array().is_some_and(|history| history.len() >= 2) {
            Ok(())
        } else {
            Err(entry.to_string())
        }
    })
    .await
    .unwrap();
    smtp.answer_recipients(None).unwrap();
    world.until_acknowledged().await;
    let mut sent = ids(&smtp);
    sent.sort();
    let mut expected = [id(CANCELLED), id(REFUNDED)];
    expected.sort();
    assert_eq!(sent, expected);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_mail_server_outage_uses_no_attempt_and_loses_no_mail() {
    let world = World::start().await;
    let smtp = Smtp::start().await.unwrap();
    let running = world.run(&smtp).await;
    world.publish(&created(), CREATED, "a").await;
    world.until_acknowledged().await;
    smtp.kill9().await;
    world.publish(&confirmed(), CONFIRMED, "a").await;
    world.publish(&refunded(), REFUNDED, "a").await;
    world.until_claimed("mail-confirmation", CONFIRMED).await;
    // Long enough for several probes.
    world::elapse(Duration::from_secs(4)).await;
    smtp.restart().await.unwrap();
    world.until_acknowledged().await;
    assert_eq!(ids(&smtp), [id(CONFIRMED), id(REFUNDED)]);
    for (subscriber, event) in [("mail-confirmation", CONFIRMED), ("mail-refund", REFUNDED)] {
        let entry = world.entry(subscriber, event).await;
        assert_eq!((&entry["state"], &entry["attempt"]), (&json!("settled"), &json!(1)), "{subscriber}");
    }
    running.stop().await.unwrap();
}

/// Each attempt may have delivered the mail, so a server that never answers must not receive it endlessly.
#[tokio::test]
async fn an_unanswered_mail_is_resent_and_its_attempts_are_counted() {
    let world = World::start().await;
    let smtp = Smtp::start().await.unwrap();
    let running = world.run(&smtp).await;
    world.publish(&created(), CREATED, "a").await;
    world.until_acknowledged().await;
    smtp.behave(Some(Conduct::HangsUp)).unwrap();
    world.publish(&confirmed(), CONFIRMED, "a").await;
    wait::until("a failed attempt", PATIENCE, || async {
        match world.entry("mail-confirmation", CONFIRMED).await {
            entry if entry["history"][0]["attempt"] == json!(1) => Ok(()),
            entry => Err(entry.to_string()),
        }
    })
    .await
    .unwrap();
    smtp.behave(None).unwrap();
    world.until_acknowledged().await;
    let sent = ids(&smtp);
    // Twice until an attempt was counted, and once with an answer.
    assert!(sent.len() >= 3 && sent.iter().all(|mail| *mail == id(CONFIRMED)), "{sent:?}");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_permanent_refusal_is_dead_lettered_and_a_temporary_one_retried() {
    let world = World::start().await;
    let smtp = Smtp::start().await.unwrap();
    let running = world.run(&smtp).await;
    world.publish(&created(), CREATED, "a").await;
    world.until_acknowledged().await;
    smtp.answer_recipients(Some("451 come back later")).unwrap();
    world.publish(&confirmed(), CONFIRMED, "a").await;
    wait::until("a failed attempt", PATIENCE, || async {
        match world.entry("mail-confirmation", CONFIRMED).await {
            entry if entry["history"][0]["error"].as_str().unwrap_or_default().contains("451") => Ok(()),
            entry => Err(entry.to_string()),
        }
    })
    .await
    .unwrap();
    smtp.answer_recipients(None).unwrap();
    world.until_acknowledged().await;
    assert_eq!(ids(&smtp), [id(CONFIRMED)]);
    smtp.answer_recipients(Some("550 no such mailbox")).unwrap();
    world.publish(&refunded(), REFUNDED, "a").await;
    world.until_acknowledged().await;
    let letters = world.letters().await;
    let [letter] = &letters[..] else { unreachable!("expected one dead letter: {letters:?}") };
    assert_eq!((&letter["subscriber"], &letter["reason"]), (&json!("mail-refund"), &json!("rejected")));
    assert!(letter["detail"].as_str().unwrap().contains("550"), "{letter}");
    assert!(letter["message"]["inline"]["payload"].as_str().is_some_and(|bytes| !bytes.is_empty()), "{letter}");
    assert_eq!(ids(&smtp), [id(CONFIRMED)]);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn the_file_transport_writes_one_file_per_event() {
    let world = World::start().await;
    let directory = sagamesh_testkit::scratch::dir("mails").unwrap();
    let running = world.run_into(directory.path()).await;
    world.publish(&created(), CREATED, "a").await;
    world.publish(&confirmed(), CONFIRMED, "a").await;
    world.publish(&confirmed(), CONFIRMED, "b").await;
    world.until_acknowledged().await;
    let files: Vec<_> = std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
    assert_eq!(files, [std::ffi::OsString::from(format!("{CONFIRMED}.eml"))]);
    let mail = std::fs::read_to_string(directory.path().join(&files[0])).unwrap();
    assert!(mail.contains(&id(CONFIRMED)) && mail.contains("is confirmed"), "{mail}");
    running.stop().await.unwrap();
}
