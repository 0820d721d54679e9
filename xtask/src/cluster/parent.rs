//! Installs services below a team's own chart, whose first install has no hooks.

use anyhow::ensure;

use super::images::TEAM_TAG;
use super::shell::Shell;
use super::travel::MESHCTL;

/// Writes a chart `parent` that has the chart `service`, with the values of one service.
async fn write(shell: &Shell, values: &str) -> anyhow::Result<()> {
    let script = format!(
        r#"mkdir -p parent/charts
        cp service-$version.tgz parent/charts
        echo '{{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{{name: service, version: "*"}}]}}' > parent/Chart.yaml
        {{ echo 'global: {{ imageRegistry: registry.example.org }}'; echo service:; sed 's/^image:$/&\n  tag: {TEAM_TAG}/' {values} | sed 's/^/  /'; }} > parent/values.yaml"#
    );
    shell.run(&script).await.map(drop)
}

/// The files of `trips` have a change that the mesh refuses.
pub(super) async fn a_refused_build_does_not_serve(shell: &Shell) -> anyhow::Result<()> {
    write(shell, "travel/helm/values/trips.yaml").await?;
    let install = "helm uninstall trips --namespace travel --wait
        helm install trips parent --namespace travel --set service.replicaCount=1";
    shell.run(install).await?;
    let check = "kubectl --namespace travel logs deployment/trips --container streams";
    shell.until(check, |log| log.contains("REFUSED") && log.contains("count-trip")).await?;
    let ready = shell
        .run("kubectl --namespace travel get deployment/trips --output 'jsonpath={.status.readyReplicas}'")
        .await?;
    ensure!(ready.is_empty(), "a refused build serves");
    shell.passed("project: below a parent chart, the pods of a refused install do not start");
    Ok(())
}

/// After a refused upgrade, `helm uninstall` leaves the finished Job of the first revision behind.
pub(super) async fn a_reinstall_applies_again(shell: &Shell) -> anyhow::Result<()> {
    write(shell, "reports/helm/values/reports.yaml").await?;
    let uninstall = "helm uninstall reports --namespace reports --wait";
    let install = "helm install reports parent --namespace reports --wait --wait-for-jobs --timeout 2m";
    shell.run(&format!("{uninstall}\n{install}")).await?;
    let upgrade =
        "helm upgrade reports parent --namespace reports --set service.provisioning.consumer.deliver_policy=new";
    ensure!(!shell.attempt(upgrade).await?.succeeded, "the consumer's position was dropped");
    shell.run(uninstall).await?;
    shell.until(&format!("{MESHCTL} retire service reports --yes"), |_| true).await?;
    shell.run(install).await?;
    shell.passed(
        "project: after a refused upgrade, an uninstall and a retirement, a reinstall creates the consumer again",
    );
    Ok(())
}
