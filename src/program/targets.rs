//! The targets of the program's log events. Filters such as `--log leasewarden::operator=debug` and the field `target` of the JSON log
//! depend on them, so they do not follow the paths of the modules.

// `run` and `serve` do not exist on all systems.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

pub(crate) const CLI_CONFIG: &str = "leasewarden::cli::config";
pub(crate) const CLI_LOG: &str = "leasewarden::cli::log";
pub(crate) const CLI_OPERATOR: &str = "leasewarden::cli::operator";
pub(crate) const CLI_STORE: &str = "leasewarden::cli::store";
pub(crate) const HTTP: &str = "leasewarden::pages";
pub(crate) const HTTP_AUTH: &str = "leasewarden::pages::auth";
pub(crate) const HTTP_TLS: &str = "leasewarden::pages::tls";
pub(crate) const LABEL: &str = "leasewarden::serve::label";
pub(crate) const OPERATOR_CHANGE: &str = "leasewarden::operator::change";
pub(crate) const OPERATOR_CRASH_TAKEOVER: &str = "leasewarden::operator::crash_takeover";
pub(crate) const OPERATOR_DISCOVERY: &str = "leasewarden::operator::discovery";
pub(crate) const OPERATOR_OPT_IN: &str = "leasewarden::operator::opt_in";
pub(crate) const OPERATOR_RECONCILE: &str = "leasewarden::operator::reconcile";
pub(crate) const OPERATOR_REQUESTS: &str = "leasewarden::streams::requests";
pub(crate) const OPERATOR_RUN: &str = "leasewarden::operator::run";
pub(crate) const OPERATOR_WATCH: &str = "leasewarden::operator::watch";
pub(crate) const RUN: &str = "leasewarden::cli::run";
pub(crate) const RUN_STANDBY: &str = "leasewarden::cli::run::standby";
pub(crate) const RUN_SUPERVISOR: &str = "leasewarden::cli::run::supervisor";
pub(crate) const SERVE: &str = "leasewarden::serve";
pub(crate) const SERVE_GUARD: &str = "leasewarden::serve::guard";
pub(crate) const SERVE_LISTEN: &str = "leasewarden::serve::listen";
