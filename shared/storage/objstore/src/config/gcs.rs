//! Google Cloud Storage.

mod federated;

use super::{environment, inconsistent, retry};
use crate::client::{Clock, Connector, HttpConfig};
use crate::uploads::Client;
use farview_config::{Error, Secret, read_text};
use federated::{Account, Federated};
use object_store::gcp::GoogleCloudStorageBuilder;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Gcs {
    pub(super) bucket: String,
    service_account: Secret,
    use_grpc: bool,
    grpc_conn_pool_size: u64,
    http_config: HttpConfig,
    pub(super) chunk_size_bytes: u64,
    max_retries: usize,
    /// URL of another server, for tests and proxies. Thanos does not have this key.
    endpoint: String,
}

impl Gcs {
    pub(super) fn open(&self, clock: &Clock) -> Result<Client, Error> {
        if self.use_grpc {
            tracing::warn!("objstore: use_grpc has no effect: the bucket is accessed over HTTP");
        }
        let connector = Connector::new(&self.http_config, clock)?;
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&self.bucket)
            .with_retry(retry(self.max_retries))
            // Each call deletes one object, and other servers with Google's API may lack batch requests.
            .with_disable_bulk_delete(true)
            .with_http_connector(connector.for_tokens());
        // The environment only provides settings that are not in the YAML.
        let env = environment("GOOGLE_");
        if !self.endpoint.is_empty() {
            let has_credentials =
                !self.service_account.is_empty() || env.contains_key("google_application_credentials");
            builder = builder.with_base_url(&self.endpoint).with_skip_signature(!has_credentials);
        }
        let federated = match self.service_account.is_empty() {
            true => application_credentials(&env).and_then(|text| Account::parse(&text)),
            false => Account::parse(self.service_account.expose()),
        };
        if let Some(account) = federated {
            let account = account.map_err(|error| inconsistent("service_account", error))?;
            builder = builder.with_credentials(Arc::new(Federated::new(account, &connector.for_tokens())?));
        } else if !self.service_account.is_empty() {
            builder = builder.with_service_account_key(self.service_account.expose());
        } else {
            for (name, value) in &env {
                if let Ok(key) = name.parse()
                    && !matches!(name.as_str(), "google_bucket" | "google_bucket_name" | "google_base_url")
                {
                    builder = builder.with_config(key, value);
                }
            }
            if let Ok(path) = std::env::var("SERVICE_ACCOUNT") {
                builder = builder.with_service_account_path(path);
            }
        }
        let invalid = |error| inconsistent("GCS", error);
        let credentials = builder.clone().build().map_err(invalid)?.credentials().clone();
        Ok(Client::with_uploads(
            builder.with_credentials(credentials).with_http_connector(connector).build().map_err(invalid)?,
        ))
    }
}

/// Reads the credentials file of Google's own tools.
fn application_credentials(env: &BTreeMap<String, String>) -> Option<String> {
    read_text(Path::new(env.get("google_application_credentials")?)).ok()
}
