//! Azure Blob Storage.

use super::{environment, inconsistent, retry};
use crate::client::{Clock, Connector, HttpConfig};
use crate::uploads::Client;
use farview_config::{Error, Secret, trimmed};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Azure {
    pub(super) storage_account: String,
    storage_account_key: Secret,
    storage_connection_string: Secret,
    storage_create_container: bool,
    pub(super) container: String,
    endpoint: String,
    user_assigned_id: String,
    az_tenant_id: String,
    client_id: String,
    client_secret: Secret,
    msi_resource: String,
    max_retries: usize,
    reader_config: ReaderConfig,
    pipeline_config: PipelineConfig,
    http_config: HttpConfig,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReaderConfig {
    max_retry_requests: usize,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PipelineConfig {
    max_tries: usize,
    try_timeout: String,
    retry_delay: String,
    max_retry_delay: String,
}

/// The parts of a connection string, by their names in lower case.
struct Connection<'a>(BTreeMap<String, &'a str>);

impl<'a> Connection<'a> {
    fn parse(text: &'a str) -> Self {
        let pairs = text.split(';').filter_map(|part| part.split_once('='));
        let pairs = pairs.map(|(name, value)| (trimmed(name).to_ascii_lowercase(), trimmed(value)));
        Self(pairs.filter(|(_, value)| !value.is_empty()).collect())
    }

    fn get(&self, name: &str) -> Option<String> {
        self.0.get(&name.to_ascii_lowercase()).map(|value| (*value).to_owned())
    }

    /// Returns the URL of a storage account: as configured, or built in the same way as in Azure's libraries.
    fn endpoint(&self, account: &str) -> Option<String> {
        self.get("BlobEndpoint").map(|url| url.trim_end_matches('/').to_owned()).or_else(|| {
            let suffix = self.get("EndpointSuffix")?;
            let scheme = self.get("DefaultEndpointsProtocol").unwrap_or_else(|| "https".to_owned());
            Some(format!("{scheme}://{account}.blob.{suffix}"))
        })
    }
}

impl Azure {
    pub(super) fn open(&self, clock: &Clock) -> Result<Client, Error> {
        let connector = Connector::new(&self.http_config, clock)?;
        let builder = self.builder(&environment("AZURE_"))?.with_http_connector(connector.for_tokens());
        let invalid = |error| inconsistent("AZURE", error);
        let credentials = builder.clone().build().map_err(invalid)?.credentials().clone();
        Ok(Client::with_uploads(
            builder.with_credentials(credentials).with_http_connector(connector).build().map_err(invalid)?,
        ))
    }

    fn builder(&self, env: &BTreeMap<String, String>) -> Result<MicrosoftAzureBuilder, Error> {
        let connection = Connection::parse(self.storage_connection_string.expose());
        let blob_host = || {
            let url = connection.get("BlobEndpoint")?;
            Some(url.split_once("://")?.1.split_once('.')?.0.to_owned())
        };
        let account = connection.get("AccountName").or_else(|| some_text(&self.storage_account)).or_else(blob_host);
        let account = account.ok_or_else(|| inconsistent("storage_account", "is missing"))?;
        let key = connection.get("AccountKey").or_else(|| some(&self.storage_account_key));
        let signature = connection.get("SharedAccessSignature");
        let mut builder = MicrosoftAzureBuilder::new();
        // The environment only provides settings that are not in the YAML.
        if key.is_none() && signature.is_none() && self.client_secret.is_empty() {
            for (name, value) in env {
                use AzureConfigKey as Key;
                match name.parse() {
                    Ok(Key::AccountName | Key::ContainerName | Key::Endpoint | Key::UseEmulator | Key::Client(_)) => {}
                    Ok(key) => builder = builder.with_config(key, value),
                    Err(_) => {}
                }
            }
            if let Ok(url) = std::env::var("IDENTITY_ENDPOINT") {
                builder = builder.with_msi_endpoint(url);
            }
        }
        builder = builder
            .with_account(&account)
            .with_container_name(&self.container)
            .with_retry(retry(self.max_retries.max(self.pipeline_config.max_tries)));
        let endpoint = connection.endpoint(&account).or_else(|| match self.endpoint.as_str() {
            "" | "blob.core.windows.net" => None,
            full if full.contains("://") => Some(full.to_owned()),
            domain => Some(format!("https://{account}.{domain}")),
        });
        if let Some(endpoint) = endpoint {
            builder = builder.with_allow_http(endpoint.starts_with("http://")).with_endpoint(endpoint);
        }
        if let Some(key) = key {
            builder = builder.with_access_key(key);
        } else if let Some(signature) = signature {
            builder = builder.with_config(AzureConfigKey::SasKey, signature.trim_start_matches('?'));
        } else if let Some(secret) = some(&self.client_secret) {
            builder = builder.with_client_secret_authorization(&self.client_id, secret, &self.az_tenant_id);
        } else if let Some(id) = some_text(&self.user_assigned_id).or_else(|| some_text(&self.client_id)) {
            builder = builder.with_config(AzureConfigKey::ClientId, id);
        }
        Ok(builder)
    }
}

fn some(secret: &Secret) -> Option<String> {
    some_text(secret.expose())
}

fn some_text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings_set_endpoint_and_credentials() {
        for (text, endpoint, key, signature) in [
            (
                "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=a2V5==;EndpointSuffix=core.chinacloudapi.cn\n",
                Some("https://a.blob.core.chinacloudapi.cn"),
                Some("a2V5=="),
                None,
            ),
            ("AccountName=a;AccountKey=k;BlobEndpoint=http://h/a/", Some("http://h/a"), Some("k"), None),
            (
                "BlobEndpoint=https://a.blob.core.windows.net/;SharedAccessSignature=sv=2022&sig=x%3D",
                Some("https://a.blob.core.windows.net"),
                None,
                Some("sv=2022&sig=x%3D"),
            ),
            ("AccountName=a;AccountKey=k", None, Some("k"), None),
        ] {
            let azure = Azure { storage_connection_string: Secret::new(text), ..Azure::default() };
            let env = BTreeMap::from([("azure_storage_account_key".to_owned(), "theirs".to_owned())]);
            let builder = azure.builder(&env).unwrap();
            let value = |key: AzureConfigKey| builder.get_config_value(&key);
            assert_eq!(value(AzureConfigKey::AccountName).as_deref(), Some("a"));
            assert_eq!(value(AzureConfigKey::Endpoint).as_deref(), endpoint);
            assert_eq!(value(AzureConfigKey::AccessKey).as_deref(), key);
            assert_eq!(value(AzureConfigKey::SasKey).as_deref(), signature);
        }
    }
}
