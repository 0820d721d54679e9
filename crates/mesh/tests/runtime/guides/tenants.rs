//! A tenant in the context, used for row-level security. `docs/guides/requests.md` links to it.

use sagamesh::clock::{Clock, System};
use sagamesh::prelude::*;
use uuid::Uuid;

const TENANT: ContextKey<String> = ContextKey::new("tenant");

/// A report was asked for.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "reports", key = report_id)]
struct ReportRequested {
    /// The report.
    report_id: Uuid,
}

#[operation("request-report", publishes![ReportRequested], context = tenant, outcome = report)]
async fn request_report(tx: &mut Tx) -> Result<Reply, Problem> {
    let report_id = tx.derive_id("report");
    tx.publish(&ReportRequested { report_id })?;
    Ok(Reply::accepted(&report_id).awaiting(report_id))
}

fn tenant(request: &RequestHead) -> Result<FlowContext, Problem> {
    Ok(FlowContext::new().with(TENANT, &request.header("x-tenant")?)?)
}

async fn report(tx: &mut Tx, report_id: &str) -> Result<Option<Reply>, Problem> {
    enter_tenant(tx).await?;
    let report = sqlx::query_scalar("select body from report where report_id = $1::uuid").bind(report_id);
    Ok(report.fetch_optional(&mut *tx).await?.map(|body: String| Reply::ok(&body)))
}

#[subscriber("write-report", publishes![])]
async fn write_report(tx: &mut Tx, event: ReportRequested) -> Result<Handled, Failure> {
    enter_tenant(tx).await?;
    let insert = sqlx::query("insert into report (report_id, body) values ($1, $2)");
    insert.bind(event.report_id).bind(format!("for {}", tx.context(TENANT)?)).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

/// Tells row-level security whose rows this handler may touch.
async fn enter_tenant(tx: &mut Tx) -> anyhow::Result<()> {
    let tenant = tx.context(TENANT)?;
    sqlx::query("select set_config('app.tenant', $1, true)").bind(tenant).execute(&mut *tx).await?;
    Ok(())
}

fn reports(service: Service) -> Service {
    service.post("/reports", RequestReport).subscribe(WriteReport)
}

const TABLES: &str = "
create table report (report_id uuid primary key, body text not null, tenant text not null default current_setting('app.tenant'));
alter table report enable row level security, force row level security;
create policy own_tenant on report using (tenant = current_setting('app.tenant'));
";

#[tokio::test]
async fn a_tenant_waits_for_its_report() -> anyhow::Result<()> {
    let service = reports(Service::new("reports", "test", sqlx::migrate::Migrator::DEFAULT));
    let (_database, mut bed) = sagamesh::testing::TestBed::start(service).await?;
    sqlx::raw_sql(TABLES).execute(bed.pool()).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/reports", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, bed.router()?).into_future());
    let key = System.draw_id().to_string();
    let request = |tenant| reqwest::Client::new().post(&url).header("idempotency-key", &key).header("x-tenant", tenant);

    assert_eq!(request("a b").send().await?.status(), 400);
    assert_eq!(request("acme").send().await?.status(), 202);
    bed.advance(std::time::Duration::ZERO).await?;
    assert_eq!(request("acme").header("prefer", "wait=30").send().await?.json::<String>().await?, "for acme");
    Ok(())
}
