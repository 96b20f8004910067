//! `--farview.access-file`: users with a password or a bearer token, and the tenants that each of them may write and query.

use super::auth::{Users, credentials};
use anyhow::{Context as _, bail, ensure};
use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use farview_config::{Secret, read_text, yaml};
use farview_model::error::with_causes;
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Minimum interval between two reads of the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ALL_TENANTS: &str = "*";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    users: Vec<User>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct User {
    name: String,
    password_hash: Option<Secret>,
    token: Option<Secret>,
    write: Vec<String>,
    query: Vec<String>,
    query_all: bool,
    admin: bool,
}

/// The permission that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// To write the samples of a tenant.
    Write,
    /// To query the data of a tenant.
    Query,
    /// To see pages with the data of all tenants.
    QueryAll,
    /// To change the installation or its data.
    Administer,
}

/// The rights of a request. It is an extension of the request.
#[derive(Debug, Clone)]
pub struct Grant {
    /// The tenants for which the user has the needed right.
    tenants: Vec<String>,
    /// Whether the request reads all series, also those without a tenant.
    pub sees_everything: bool,
    /// Whether the user has [`Right::Administer`].
    pub is_admin: bool,
}

impl Grant {
    /// Returns the rights of the operator's own rules and checks.
    pub fn internal() -> Self {
        Self { tenants: vec![ALL_TENANTS.to_owned()], sees_everything: true, is_admin: false }
    }

    /// Returns whether the user has the right for this tenant.
    pub fn allows(&self, tenant: &str) -> bool {
        self.tenants.iter().any(|own| own == tenant || own == ALL_TENANTS)
    }
}

struct Parsed {
    users: BTreeMap<String, User>,
    passwords: Arc<Users>,
    /// The names of the users by the hashes of their tokens. The time of a lookup therefore reveals nothing about a token.
    tokens: HashMap<[u8; 32], String>,
}

impl Parsed {
    fn new(text: &str, path: &Path) -> anyhow::Result<Self> {
        // A file that is being written can be empty, and senders drop the samples that are refused.
        ensure!(!yaml::is_blank(text), "the file is empty: write 'users: []' to admit nobody");
        let document: Document = yaml::from_str(text, &path.display().to_string())?;
        let mut users = BTreeMap::new();
        let mut hashes = BTreeMap::new();
        let mut tokens = HashMap::new();
        for user in document.users {
            let name = user.name.clone();
            ensure!(!name.is_empty() && !name.contains(':'), "each user needs a name without a colon");
            ensure!(
                user.password_hash.is_some() || user.token.is_some(),
                "user {name:?} needs a password_hash or a token"
            );
            hashes.extend(user.password_hash.clone().map(|hash| (name.clone(), hash)));
            if let Some(token) = &user.token
                && let Some(other) = tokens.insert(Sha256::digest(token.expose()).into(), name.clone())
            {
                bail!("the users {other:?} and {name:?} have the same token");
            }
            ensure!(users.insert(name.clone(), user).is_none(), "user {name:?} is listed twice");
        }
        Ok(Self { users, passwords: Arc::new(Users::new(hashes)?), tokens })
    }

    async fn user(&self, authorization: &str) -> Option<&User> {
        let (scheme, token) = authorization.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return self.users.get(self.tokens.get(&<[u8; 32]>::from(Sha256::digest(token.trim())))?);
        }
        let is_valid = self.passwords.is_authorized(Some(authorization)).await;
        self.users.get(&credentials(authorization).filter(|_| is_valid)?.0)
    }
}

/// Checks the content of a file for `--farview.access-file`.
///
/// # Errors
/// The first key or user that is not valid.
pub fn check_access_file(text: &str, path: &Path) -> anyhow::Result<()> {
    Parsed::new(text, path).map(drop)
}

/// The last read of the file, and its last valid content.
struct Loaded {
    at: Instant,
    text: Option<String>,
    parsed: Arc<Parsed>,
    /// The reason why the file is not in use.
    error: Option<String>,
}

/// The users of a service. The file is read again when it changes.
#[derive(Clone)]
pub struct Access {
    path: PathBuf,
    tenant_header: HeaderName,
    loaded: Arc<Mutex<Loaded>>,
}

impl Access {
    /// Reads the file. `tenant_header` is the header in which requests name their tenant.
    ///
    /// # Errors
    /// If the file cannot be read or is invalid.
    pub fn open(path: &Path, tenant_header: &str) -> anyhow::Result<Self> {
        let flag = || format!("--farview.access-file={}", path.display());
        let text = read_text(path).with_context(flag)?;
        let parsed = Arc::new(Parsed::new(&text, path).with_context(flag)?);
        let tenant_header =
            tenant_header.parse().with_context(|| format!("invalid tenant header {tenant_header:?}"))?;
        let loaded = Arc::new(Mutex::new(Loaded { at: Instant::now(), text: Some(text), parsed, error: None }));
        Ok(Self { path: path.to_owned(), tenant_header, loaded })
    }

    /// Lets the doctor know whether users query tenants, and if the file has become invalid. Removed users still have their rights then.
    pub fn report_to(&self, reporter: &farview_facts::Reporter) {
        let this = self.clone();
        reporter.add_known(move |own| {
            own.has_no_tenant_readers = this.current().users.values().all(|user| user.query.is_empty());
            own.invalid.extend(this.loaded.lock().error.iter().map(|error| format!("--farview.access-file: {error}")));
        });
    }

    fn current(&self) -> Arc<Parsed> {
        let mut loaded = self.loaded.lock();
        if loaded.at.elapsed() >= CHECK_INTERVAL {
            loaded.at = Instant::now();
            let text = read_text(&self.path);
            if text.as_ref().ok() != loaded.text.as_ref() {
                loaded.text = text.as_ref().ok().cloned();
                let parsed = text.map_err(anyhow::Error::from).and_then(|text| Parsed::new(&text, &self.path));
                loaded.error = parsed.as_ref().err().map(|error| with_causes(error.as_ref()));
                match parsed {
                    Ok(parsed) => loaded.parsed = Arc::new(parsed),
                    Err(_) => tracing::error!(error = loaded.error, "invalid access file, keeping the previous users"),
                }
            }
        }
        Arc::clone(&loaded.parsed)
    }

    /// Admits only users with the right that a request needs. A request that names no tenant gets the first one of its user.
    pub fn protect(&self, routes: Router, right_for: fn(&Request) -> Right) -> Router {
        let access = self.clone();
        routes.layer(from_fn(move |mut request: Request, next: Next| {
            let access = access.clone();
            let right = right_for(&request);
            async move {
                match access.admit(&mut request, right).await {
                    None => next.run(request).await,
                    Some(refusal) => refusal,
                }
            }
        }))
    }

    /// Adds tenant and [`Grant`] to a request, or returns the response that refuses it.
    async fn admit(&self, request: &mut Request, right: Right) -> Option<Response> {
        // A request without a connection comes from a ruler in this process.
        if request.extensions().get::<ConnectInfo<SocketAddr>>().is_none() {
            request.extensions_mut().insert(Grant::internal());
            return None;
        }
        let parsed = self.current();
        let headers = request.headers_mut();
        let authorization =
            headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let Some(user) = parsed.user(authorization).await else {
            let text = "this request needs the password or token of a user in --farview.access-file\n";
            return Some((StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic")], text).into_response());
        };
        let all = [ALL_TENANTS.to_owned()];
        let (verb, tenants) = match right {
            Right::Write => ("write", &user.write[..]),
            Right::Administer if user.admin => ("administer", &all[..]),
            Right::Administer => {
                let text = format!("user {:?} needs 'admin: true' in --farview.access-file\n", user.name);
                return Some((StatusCode::FORBIDDEN, text).into_response());
            }
            Right::Query | Right::QueryAll => ("query", if user.query_all { &all[..] } else { &user.query[..] }),
        };
        let named = headers.get(&self.tenant_header).filter(|value| !value.is_empty());
        let named = named.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let grant = Grant {
            tenants: tenants.to_vec(),
            sees_everything: user.query_all && named.is_none(),
            is_admin: user.admin,
        };
        let tenant = named.or(tenants.first().cloned()).filter(|_| right != Right::QueryAll);
        let tenant = tenant.unwrap_or(ALL_TENANTS.to_owned());
        let Some(value) = HeaderValue::from_bytes(tenant.as_bytes()).ok().filter(|_| grant.allows(&tenant)) else {
            let text = format!("user {:?} may not {verb} the tenant {tenant:?} (--farview.access-file)\n", user.name);
            return Some((StatusCode::FORBIDDEN, text).into_response());
        };
        if tenant != ALL_TENANTS {
            headers.insert(self.tenant_header.clone(), value);
        }
        request.extensions_mut().insert(grant);
        None
    }
}
