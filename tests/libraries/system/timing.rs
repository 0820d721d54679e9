//! `explore` on a flow in which time matters: an early webhook, a late deadline, and demo requests on both sides of a timer.

use crate::suite::language::python_project;

const PROJECT: &str = "
project.name = 'timing'
demo.requests = [
    { title = 'Place', service = 'shop', path = '/orders/a' },
    { title = 'Pay', service = 'shop', path = '/orders/a/pay' },
    { title = 'Ship', service = 'shop', path = '/orders/a/ship' },
]
[services.shop]
command = ['python3', 'shop.py']
describe = ['python3', 'shop.py', 'describe']
migrate = ['python3', 'shop.py', 'migrate']
subscribers = 'subscribers.toml'
env.BUGS = 'none'
";

#[tokio::test]
async fn a_demo_passes_a_timer_and_explore_finds_a_lost_webhook_and_a_deadline_that_cancels_a_paid_order() {
    let project = python_project().await;
    project.write("mesh.toml", PROJECT);
    project.write("shop.py", include_str!("timing/shop.py"));
    project.write("shop.sql", "create table if not exists orders (id text primary key, status text not null);");
    project.expect(0, "sync").await;
    let printed = project.expect(0, "explore --strict").await.out;
    assert!(printed.contains("captured as finished with Shipped") && !printed.contains("warning"), "{printed}");

    project.replace("mesh.toml", "'none'", "'webhook,deadline'");
    project.replace("mesh.toml", "/ship'", "/ship', after = 'shop.grace_over'");
    let printed = project.expect(1, "explore --output early.jsonl").await.out;
    for problem in [
        "! shop/pay accepts a request that comes early, and the flow never gets to Paid",
        "! Expired is on its way when Paid ends its wait, and still leads to Cancelled",
    ] {
        assert!(printed.contains(problem), "{printed}");
    }

    // Without the cancellation, the deadline may as well be that of the whole order.
    project.replace("mesh.toml", "webhook", "uncancelled");
    let line = r#""deadlines": { "shop.expired": ["shop.paid"] }"#;
    let printed = project.expect(0, "explore early.jsonl --strict").await.out;
    assert!(printed.contains("warning: cannot tell whether Paid ends") && printed.contains(line), "{printed}");
    project.write("explore.json", &format!("{{ {line} }}"));
    let printed = project.expect(1, "explore early.jsonl").await.out;
    assert!(printed.contains("! Expired fires after Paid has ended its wait"), "{printed}");
}
