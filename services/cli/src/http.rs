//! An HTTP client of the example shop.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::Failure;
use cli_base::output::Escaped;
use client::target::Target;
use reqwest::{Client, Method, Response, StatusCode};
use sagamesh_testkit::wait;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::token;

/// The timeout of an HTTP request.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A client of orders, payments and inventory.
#[derive(Debug, Clone)]
pub struct Shop {
    http: Client,
    place: Addresses,
}

/// The source of the services' addresses.
#[derive(Debug, Clone)]
enum Addresses {
    Mesh(Box<Target>),
    Orders(String),
    Urls(BTreeMap<String, String>),
}

/// A request to place an order. Amounts are in minor units.
#[derive(Debug, Clone, Serialize)]
pub struct NewOrder {
    /// The customer.
    pub customer_id: Uuid,
    /// ISO 4217.
    pub currency: String,
    /// The order lines.
    pub lines: Vec<NewLine>,
}

/// One line of an order.
#[derive(Debug, Clone, Serialize)]
pub struct NewLine {
    /// The product.
    pub sku: String,
    /// The number of units.
    pub quantity: u32,
    /// The price of one unit, in minor units.
    pub unit_price: i64,
}

/// An order as the service returns it. Unknown fields are passed through to JSON output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// The order, and the id of its flow.
    pub order_id: Uuid,
    /// `pending`, `confirmed` or `cancelled`.
    pub status: String,
    /// Why it was cancelled.
    pub cancel_reason: Option<String>,
    /// The response's other fields.
    #[serde(flatten)]
    pub rest: serde_json::Map<String, Value>,
}

/// The balance of a customer, in minor units.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Account {
    /// ISO 4217.
    pub currency: String,
    /// The current balance.
    pub balance: i64,
}

/// The stock of one SKU.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Stock {
    /// Units in the warehouse.
    pub on_hand: i64,
    /// Units reserved for orders.
    pub reserved: i64,
}

/// Marks the error of a request that the service may have carried out all the same.
#[derive(Debug, Clone, Copy)]
pub(super) struct OutcomeUnknown;

impl Shop {
    /// A client of the shop in this mesh.
    ///
    /// # Errors
    /// When the HTTP client cannot be built.
    pub fn of(target: Target) -> anyhow::Result<Self> {
        Ok(Self { http: client()?, place: Addresses::Mesh(Box::new(target)) })
    }

    /// A client of the orders service only.
    ///
    /// # Errors
    /// When the HTTP client cannot be built.
    pub fn at(orders_url: &str) -> anyhow::Result<Self> {
        Ok(Self { http: client()?, place: Addresses::Orders(orders_url.trim_end_matches('/').to_owned()) })
    }

    /// A client of the services at these addresses.
    ///
    /// # Errors
    /// When the HTTP client cannot be built.
    pub fn among(urls: BTreeMap<String, String>) -> anyhow::Result<Self> {
        Ok(Self { http: client()?, place: Addresses::Urls(urls) })
    }

    /// Places an order.
    ///
    /// # Errors
    /// When it is refused, with the service's reasons, or orders does not answer.
    pub async fn place(&self, order: &NewOrder, idempotency_key: &str) -> anyhow::Result<Order> {
        self.send(Method::POST, "orders", "/orders", &json!(order), idempotency_key).await
    }

    /// Waits until an order is no longer pending.
    ///
    /// # Errors
    /// On a timeout, with the last state seen.
    pub async fn settled(&self, order_id: Uuid, within: Duration) -> anyhow::Result<Order> {
        let settled = wait::until("the end of the order", within, || async {
            match self.order(order_id).await {
                Ok(order) if order.status != "pending" => Ok(order),
                Ok(order) => Err(order.to_string()),
                Err(error) => Err(format!("{error:#}")),
            }
        });
        Ok(settled.await?)
    }

    /// Requests the cancellation of an order.
    ///
    /// # Errors
    /// As [`Shop::place`].
    pub async fn cancel(&self, order_id: Uuid, idempotency_key: &str) -> anyhow::Result<()> {
        let path = format!("/orders/{order_id}/cancel");
        self.answer(Method::POST, "orders", &path, None, idempotency_key).await.map(drop)
    }

    /// Reads an order.
    ///
    /// # Errors
    /// When there is none, or orders does not answer.
    pub async fn order(&self, order_id: Uuid) -> anyhow::Result<Order> {
        let path = format!("/orders/{order_id}");
        self.find("orders", &path).await?.with_context(|| format!("there is no order {order_id}"))
    }

    /// Reads an account; `None` when the customer has none.
    ///
    /// # Errors
    /// When payments does not answer.
    pub async fn account(&self, customer_id: Uuid) -> anyhow::Result<Option<Account>> {
        self.find("payments", &format!("/accounts/{customer_id}")).await
    }

    /// Opens an account.
    ///
    /// # Errors
    /// When it is refused or payments does not answer.
    pub async fn open_account(&self, customer_id: Uuid, currency: &str, idempotency_key: &str) -> anyhow::Result<()> {
        let body = json!({ "customer_id": customer_id, "currency": currency });
        self.answer(Method::POST, "payments", "/accounts", Some(&body), idempotency_key).await.map(drop)
    }

    /// Deposits an amount in minor units.
    ///
    /// # Errors
    /// As [`Shop::open_account`].
    pub async fn deposit(&self, customer_id: Uuid, amount: i64, idempotency_key: &str) -> anyhow::Result<()> {
        let path = format!("/accounts/{customer_id}/deposits");
        let body = json!({ "amount": amount });
        self.answer(Method::POST, "payments", &path, Some(&body), idempotency_key).await.map(drop)
    }

    /// Reads the stock of a SKU; `None` when it is unknown.
    ///
    /// # Errors
    /// When inventory does not answer.
    pub async fn stock(&self, sku: &str) -> anyhow::Result<Option<Stock>> {
        self.find("inventory", &format!("/stock/{sku}")).await
    }

    /// Sets the number of units on hand.
    ///
    /// # Errors
    /// When it is refused or inventory does not answer.
    pub async fn set_stock(&self, sku: &str, on_hand: i64, idempotency_key: &str) -> anyhow::Result<()> {
        let path = format!("/stock/{sku}");
        let body = json!({ "on_hand": on_hand });
        self.answer(Method::PUT, "inventory", &path, Some(&body), idempotency_key).await.map(drop)
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        service: &str,
        path: &str,
        body: &Value,
        idempotency_key: &str,
    ) -> anyhow::Result<T> {
        let response = self.answer(method, service, path, Some(body), idempotency_key).await?;
        response.json().await.with_context(|| format!("cannot read the answer of {service}"))
    }

    async fn answer(
        &self,
        method: Method,
        service: &str,
        path: &str,
        body: Option<&Value>,
        idempotency_key: &str,
    ) -> anyhow::Result<Response> {
        let url = format!("{}{path}", self.base(service)?);
        let mut request = self.http.request(method, &url).header("Idempotency-Key", idempotency_key);
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = match token::authorised(request, service).send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return Err(unanswered(service, error)),
            Err(error) => return Err(unanswered(service, error).context(OutcomeUnknown)),
        };
        if response.status().is_success() { Ok(response) } else { Err(refusal(service, response).await) }
    }

    async fn find<T: DeserializeOwned>(&self, service: &str, path: &str) -> anyhow::Result<Option<T>> {
        let url = format!("{}{path}", self.base(service)?);
        let response = self.http.get(&url).send().await.map_err(|error| unanswered(service, error))?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            status if status.is_success() => {
                response.json().await.map(Some).with_context(|| format!("cannot read the answer of {service}"))
            }
            _ => Err(refusal(service, response).await),
        }
    }

    fn base(&self, service: &str) -> anyhow::Result<&str> {
        match &self.place {
            Addresses::Mesh(target) => target.http_url(service),
            Addresses::Urls(urls) => {
                let url = urls.get(service).map(String::as_str);
                url.ok_or_else(|| Failure::usage(format!("the address of {service} is not known: name it with --url")))
            }
            Addresses::Orders(url) if service == "orders" => Ok(url),
            Addresses::Orders(_) => {
                Err(Failure::usage(format!("only the address of orders is known, not that of {service}")))
            }
        }
    }
}

fn client() -> anyhow::Result<Client> {
    Client::builder().timeout(ANSWER_WITHIN).build().context("cannot make an HTTP client")
}

/// Reports an unreachable service with the error's causes, since reqwest's own message only says that a request failed.
fn unanswered(service: &str, error: reqwest::Error) -> anyhow::Error {
    Failure::unreachable(format!("{service} does not answer: {:#}", anyhow::Error::new(error)))
}

/// Converts a service's problem details (RFC 9457) to a one-line error.
async fn refusal(service: &str, response: Response) -> anyhow::Error {
    let status = response.status();
    let problem: Value = response.json().await.unwrap_or_default();
    let is_unknown = problem["type"] == "urn:mesh:problem:outcome-unknown";
    let mut text = format!("{service} {}: {status}", if is_unknown { "answered" } else { "refused it" });
    for detail in [&problem["title"], &problem["detail"]].into_iter().filter_map(Value::as_str) {
        text += &format!("; {detail}");
    }
    for error in problem["errors"].as_array().into_iter().flatten() {
        text += &format!("; {}: {}", error["field"].as_str().unwrap_or("?"), error["detail"].as_str().unwrap_or("?"));
    }
    let error = anyhow::anyhow!("{}", Escaped(text));
    if is_unknown { error.context(OutcomeUnknown) } else { error }
}

impl fmt::Display for OutcomeUnknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("its outcome is unknown")
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "order {}: {}", self.order_id, self.status)?;
        self.cancel_reason.iter().try_for_each(|reason| write!(f, ", {}", Escaped(reason)))
    }
}
