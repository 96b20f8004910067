//! The tenant of a request.

use crate::config::WebFlags;
use farview_model::{ErrorKind, Labels, Matcher};
use farview_storeapi::StoreError;

/// The ID with which a request for all series is passed on. No tenant has it, so none shares cached answers with such a request.
const EVERYTHING: &str = "<all tenants>";

/// Configuration of tenancy, for HTTP and gRPC.
#[derive(Debug, Clone)]
pub(crate) struct Tenancy {
    /// `--query.default-tenant-id`
    pub(crate) default_tenant: String,
    /// `--query.tenant-label-name`, set if tenants are restricted to their own series
    pub(crate) enforced_label: Option<String>,
}

/// The tenant that sends a request.
#[derive(Debug, Clone)]
pub(crate) struct Tenant {
    /// Tenant ID. It is forwarded to the endpoints.
    pub(crate) id: String,
    /// Matcher that is added to every selector, so that the tenant sees only its own series.
    pub(crate) enforced: Option<Matcher>,
}

impl Tenant {
    /// Returns the tenant of a request that reads all series.
    pub(crate) fn everything() -> Self {
        Self { id: EVERYTHING.to_owned(), enforced: None }
    }

    /// Returns the ID if tenants are kept apart, and otherwise an empty string.
    pub(crate) fn scope(&self) -> &str {
        if self.enforced.is_some() { &self.id } else { "" }
    }

    /// Returns a selector for the series that the tenant may see.
    pub(crate) fn restrict(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        matchers.iter().chain(&self.enforced).cloned().collect()
    }

    /// Reports whether the tenant may see an object with the labels that `value_of` looks up.
    pub(crate) fn owns<'a>(&self, value_of: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.enforced.as_ref().is_none_or(|matcher| matcher.matches(value_of(matcher.name()).unwrap_or_default()))
    }

    /// Reports whether the tenant may see these external labels. Only labels of another tenant are hidden.
    pub(crate) fn may_see(&self, external: &Labels) -> bool {
        self.enforced.as_ref().is_none_or(|own| external.get(own.name()).is_none_or(|value| own.matches(value)))
    }
}

impl Tenancy {
    /// Returns the configuration that the flags set.
    pub(crate) fn new(flags: &WebFlags) -> Self {
        Self {
            default_tenant: flags.default_tenant.clone(),
            enforced_label: flags.enforce_tenancy.then(|| flags.tenant_label.clone()),
        }
    }

    /// Returns the tenant with the ID `named`, or the default tenant if it is empty.
    ///
    /// # Errors
    /// If the ID is not a plain ASCII string or not a single path element: other services use it as a path and as gRPC
    /// metadata.
    pub(crate) fn tenant(&self, named: &str) -> Result<Tenant, StoreError> {
        let id = if named.is_empty() { &self.default_tenant } else { named };
        if !id.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err(StoreError::new(ErrorKind::Invalid, format!("the tenant {id:?} is not plain ASCII")));
        }
        if id.contains(['/', '\\']) || id == "." || id == ".." {
            return Err(StoreError::new(ErrorKind::Invalid, format!("the tenant {id:?} is not a single path element")));
        }
        if id == EVERYTHING && self.enforced_label.is_some() {
            let text = "a query service that enforces tenancy answers others for one tenant at a time; name one, or enforce tenancy only at the top";
            return Err(StoreError::new(ErrorKind::Invalid, text));
        }
        let enforced = self.enforced_label.as_deref().map(|label| Matcher::equal(label, id));
        Ok(Tenant { id: id.to_owned(), enforced })
    }
}
