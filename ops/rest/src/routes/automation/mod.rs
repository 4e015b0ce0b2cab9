//! Rules, filters, series, sinks, behaviours, alarms and reminders.

pub(crate) mod alarms;
pub(crate) mod behaviours;
pub(crate) mod definitions;
mod description;
pub(crate) mod edits;
pub(crate) mod reminders;
pub(crate) mod rule_test;
pub(crate) mod series;
pub(crate) mod sinks;

use actix_web::http::Method;
use actix_web::web;
pub(crate) use description::AddAutomationPaths;
use twin_cluster::tokens::TokenScope;

use crate::routing::routes::ApiEndpoint;

/// The routes, for the table of all routes.
pub(crate) fn endpoints() -> Vec<ApiEndpoint> {
    let list = |path| ApiEndpoint::at(path).on(Method::GET, web::to(definitions::list));
    let one = |path| {
        ApiEndpoint::at(path)
            .on(Method::GET, web::to(definitions::get))
            .on(Method::PUT, web::to(definitions::put))
            .on(Method::DELETE, web::to(definitions::delete))
    };
    let alarm = |path| ApiEndpoint::at(path).on(Method::POST, web::to(alarms::act)).changed_by(TokenScope::Steer);
    vec![
        ApiEndpoint::at("/alarms").on(Method::GET, web::to(alarms::list)),
        alarm("/twins/{id}/alarms/{name}/acknowledge"),
        alarm("/twins/{id}/alarms/{name}/clear"),
        alarm("/sites/{id}/alarms/{name}/acknowledge"),
        alarm("/sites/{id}/alarms/{name}/clear"),
        ApiEndpoint::at("/sites/{id}/edits").on(Method::GET, web::to(edits::list)),
        ApiEndpoint::at("/sites/{id}/edit-policy")
            .on(Method::GET, web::to(edits::policy))
            .on(Method::PATCH, web::to(edits::patch_policy)),
        ApiEndpoint::at("/twins/{id}/reminders").on(Method::GET, web::to(reminders::list)),
        ApiEndpoint::at("/twins/{id}/reminders/{name}")
            .on(Method::GET, web::to(reminders::get))
            .on(Method::PUT, web::to(reminders::put))
            .on(Method::DELETE, web::to(reminders::delete))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins/{id}/series").on(Method::GET, web::to(series::list)),
        ApiEndpoint::at("/twins/{id}/series/{name}").on(Method::GET, web::to(series::get)),
        list("/rules"),
        one("/rules/{name}"),
        ApiEndpoint::at("/rules/{name}/test").on(Method::POST, web::to(rule_test::post)).changed_by(TokenScope::Read),
        list("/filters"),
        one("/filters/{name}"),
        list("/series"),
        one("/series/{name}"),
        list("/behaviours"),
        one("/behaviours/{name}"),
        ApiEndpoint::at("/behaviours/{name}/rollback").on(Method::POST, web::to(behaviours::roll_back)),
        ApiEndpoint::at("/behaviours/{name}/logs")
            .on(Method::GET, web::to(behaviours::logs))
            .read_by(TokenScope::Operate),
        ApiEndpoint::at("/twins/{id}/behaviour").on(Method::GET, web::to(behaviours::of_twin)),
        ApiEndpoint::at("/twins/{id}/behaviour/test").on(Method::POST, web::to(behaviours::dry_run)),
        ApiEndpoint::at("/twins/{id}/messages/{name}")
            .on(Method::POST, web::to(behaviours::send))
            .changed_by(TokenScope::Steer),
        list("/sinks").read_by(TokenScope::Operate),
        one("/sinks/{name}").read_by(TokenScope::Operate),
        ApiEndpoint::at("/sinks/{name}/test").on(Method::POST, web::to(sinks::test)),
        ApiEndpoint::at("/sinks/{name}/resume").on(Method::POST, web::to(sinks::resume)),
        ApiEndpoint::at("/sink-hosts")
            .on(Method::GET, web::to(sinks::hosts))
            .read_by(TokenScope::Operate)
            .of_this_node(),
    ]
}
