//! The commands that several scenarios run on the installed project `travel`.

pub(super) const MESHCTL: &str = "kubectl --namespace travel exec deployment/mesh-toolbox -- /app";
pub(super) const UPGRADE_TRIPS: &str = "helm upgrade trips service-$version.tgz --namespace travel \
    --values travel/helm/values/trips.yaml --values travel/helm/production.yaml --set image.tag=0.1.0";
