//! Gives `farview doctor` the parsers of the other services.

use std::collections::BTreeMap;

use farview_bootstrap::ToolCommand;
use farview_config::{Effective, Error};
use farview_doctor::Doctor;

use crate::services::{bucket_tools, other_tools, services};

#[derive(Debug)]
struct Services;

impl farview_doctor::Services for Services {
    fn flags(
        name: &str,
        arguments: &[String],
        environment: &BTreeMap<String, String>,
    ) -> Option<Result<Effective, Error>> {
        services()
            .into_iter()
            .find(|service| service.name == name)
            .map(|service| (service.flags)(arguments, environment))
    }

    fn is_tool(arguments: &[String]) -> bool {
        let mut tools = bucket_tools().into_iter().chain(other_tools());
        tools.any(|tool| {
            let (_, schema) = (tool.command)();
            let mut names = arguments.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next());
            arguments.iter().any(|word| word == tool.name) && names.all(|name| schema.accepts(name))
        })
    }

    fn store_cache(text: &str, origin: &str) -> anyhow::Result<()> {
        farview_store::check_cache_config(text, origin)
    }

    fn compactor(text: &str, origin: &str) -> anyhow::Result<()> {
        farview_compact::check_config_file(text, origin)
    }

    fn tenants(text: &str, origin: &str) -> Result<(), Error> {
        farview_receive::check_tenant_config(text, origin)
    }

    fn query_cache(text: &str, origin: &str) -> anyhow::Result<()> {
        farview_query::check_cache_config(text, origin)
    }
}

/// Returns the command.
pub(crate) fn tool() -> ToolCommand {
    ToolCommand::tool::<Doctor<Services>>("doctor")
}
