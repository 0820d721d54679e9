//! Tests an account for each service on a cluster, and in the chart.

use project::accounts;

use super::misdirection::{separate, try_table};
use super::*;

#[tokio::test]
async fn reply_subjects_do_no_damage_through_any_node_of_a_cluster() {
    try_table(NatsCluster::start(3, separate()).await.unwrap().nodes(), &[]).await;
}

#[tokio::test]
async fn the_chart_derives_the_same_accounts() {
    let mut values = Values::of_the_shops_mesh().set("mesh.authorization.accounts=separate");
    let mut expected = accounts::of_users(&declared().users);
    for user in declared().users {
        let key = nkeys::KeyPair::new_user().public_key();
        values = values.set(&format!("mesh.authorization.publicKeys.{}={{{key}}}", user.name));
        let account = if user.name == OPERATOR { accounts::HUB } else { &user.name };
        expected[account]["users"] = json!([{ "nkey": key, "permissions": user.permissions }]);
    }
    let rendered = Helm::find(HelmMajor::Four).await.unwrap().template("shop", &values).unwrap();
    let config = rendered.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    assert_eq!(serde_json::from_str::<Value>(config).unwrap(), json!({ "accounts": expected }));
}
