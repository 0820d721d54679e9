//! Tests against a mail server that stalls or hangs up in the middle of a session.

use std::sync::Arc;

use envelope::Timestamp;
use notifications::domain::{News, Notice};
use notifications::mail::Post;
use notifications::settings::{Settings, Transport};
use sagamesh::Failure;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use uuid::Uuid;

use crate::world::PATIENCE;

/// A verdict that makes the server hang up instead of replying to the content.
const HANG_UP: &str = "";

/// Holds back the server's replies to the content of mails.
struct Gate {
    reached: Notify,
    open: Semaphore,
}

impl Gate {
    fn new(is_open: bool) -> Arc<Self> {
        Arc::new(Self { reached: Notify::new(), open: Semaphore::new(is_open.into()) })
    }
}

/// Accepts every command, and replies to the content with `verdict` once the gate is open.
async fn answer(connection: TcpStream, verdict: &str, gate: Arc<Gate>) -> std::io::Result<()> {
    let (reading, mut writing) = connection.into_split();
    let mut lines = BufReader::new(reading).lines();
    writing.write_all(b"220 ready\r\n").await?;
    let mut is_text = false;
    while let Some(line) = lines.next_line().await? {
        let reply = match line.as_str() {
            "." if is_text => {
                is_text = false;
                gate.reached.notify_one();
                drop(gate.open.acquire().await);
                if verdict == HANG_UP {
                    return Ok(());
                }
                verdict
            }
            _ if is_text => continue,
            "DATA" => {
                is_text = true;
                "354 go on"
            }
            _ => "250 fine",
        };
        writing.write_all(format!("{reply}\r\n").as_bytes()).await?;
    }
    Ok(())
}

/// A sender whose server gives these verdicts, one per session, and then repeats the last.
async fn post(verdicts: &'static [&'static str], gate: Arc<Gate>) -> Post {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let post = Post::new(Settings {
        transport: Transport::Smtp(format!("smtp://{}", listener.local_addr().unwrap())),
        from: "shop@shop.example".to_owned(),
        customer_domain: "customers.example".to_owned(),
        smtp_timeout: PATIENCE,
        smtp_data_timeout: PATIENCE,
    });
    tokio::spawn(async move {
        for verdict in verdicts.iter().chain(std::iter::repeat(verdicts.last().unwrap())) {
            let (connection, _) = listener.accept().await.unwrap();
            tokio::spawn(answer(connection, verdict, Arc::clone(&gate)));
        }
    });
    post.unwrap()
}

/// Sends the mail for the event with this id.
async fn send(post: &Post, event: u128) -> Result<(), Failure> {
    let at = Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH);
    let notice = Notice { event_id: Uuid::from_u128(event), order_id: Uuid::from_u128(1), at, news: News::Confirmed };
    post.send(Uuid::from_u128(9), &notice).await
}

/// A late reply must not be mistaken for the reply to the next mail.
#[tokio::test]
async fn a_stalled_server_is_an_outage_and_its_late_reply_is_ignored() {
    let gate = Gate::new(false);
    let post = post(&["250 taken", "554 refused"], Arc::clone(&gate)).await;
    let (first, ()) = tokio::join!(send(&post, 1), async {
        gate.reached.notified().await;
        tokio::time::pause();
        tokio::time::advance(PATIENCE).await;
        tokio::time::resume();
    });
    assert!(matches!(first, Err(Failure::Outage(_))), "{first:?}");
    gate.open.add_permits(1);
    // Gives a transport that pools connections the time to take this one back.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    let second = send(&post, 2).await;
    assert!(matches!(second, Err(Failure::Reject(_))), "{second:?}");
}

/// Each of these mails may have been delivered.
#[tokio::test]
async fn a_server_that_hangs_up_on_a_mail_once_more_uses_up_attempts() {
    let post = post(&[HANG_UP, HANG_UP, HANG_UP, HANG_UP, "250 taken", HANG_UP], Gate::new(true)).await;
    let first = send(&post, 1).await;
    assert!(matches!(first, Err(Failure::Outage(_))), "{first:?}");
    for _ in 0..2 {
        let again = send(&post, 1).await;
        assert!(matches!(again, Err(Failure::Retry(_))), "{again:?}");
    }
    let other = send(&post, 2).await;
    assert!(matches!(other, Err(Failure::Outage(_))), "each mail is counted separately: {other:?}");
    send(&post, 1).await.unwrap();
    let anew = send(&post, 1).await;
    assert!(matches!(anew, Err(Failure::Outage(_))), "a mail that was taken is forgotten: {anew:?}");
}
