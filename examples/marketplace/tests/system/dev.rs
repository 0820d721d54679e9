//! A run of `meshctl dev` with the mock bank.

use rig::{Dev, PATIENCE, Project, Ran, http};
use sagamesh_testkit::wait;
use serde_json::{Value, json};

pub(crate) struct Market {
    pub(crate) dev: Dev,
    bank: String,
}

impl Market {
    pub(crate) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bank = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, crate::bank::routes()).into_future());
        let project = Project::at(env!("CARGO_MANIFEST_DIR"));
        let dev = Dev::new(&project.env("PAYOUTS_BANK_URL", &bank).env("NO_PROXY", "127.0.0.1"));
        dev.expect(0, "dev --detach --no-build").await;
        Self { dev, bank }
    }

    /// Repeats a command until it prints all of `expected`.
    pub(crate) async fn until_printed(&self, line: &str, expected: &[&str]) -> Ran {
        self.dev.until(line, |ran| expected.iter().all(|text| ran.printed().contains(text))).await
    }

    /// Like [`Market::until_printed`], for a command that then has to succeed.
    pub(crate) async fn until_shown(&self, line: &str, expected: &[&str]) {
        let shown = self.until_printed(line, expected).await;
        assert_eq!(shown.code, 0, "{shown:?}");
    }

    /// Ends the bank's fault with a seller's account.
    pub(crate) async fn repair(&self, seller: &str) {
        http::post(&format!("{}/accounts/{seller}/repair", self.bank), Value::Null).await;
    }

    /// Places an order with 100 cents for each seller, and returns its id.
    pub(crate) async fn order(&self, sellers: &[&str]) -> String {
        let shares = Vec::from_iter(sellers.iter().map(|seller| json!({ "seller": seller, "cents": 100 })));
        let reply = self.dev.post("checkout", "/orders", json!({ "shares": shares })).await;
        reply["order_id"].as_str().unwrap().to_owned()
    }

    /// Waits until both the bank and the read model have this balance.
    pub(crate) async fn until_balance(&self, seller: &str, cents: i64) {
        let equal = wait::until(seller, PATIENCE, || async {
            let bank = http::get(&format!("{}/accounts/{seller}", self.bank)).await;
            let own = http::get(&self.dev.url("sellers", &format!("/sellers/{seller}/balance"))).await;
            if bank["cents"] == cents && own["cents"] == cents { Ok(()) } else { Err(format!("{bank} and {own}")) }
        });
        equal.await.unwrap();
    }
}
