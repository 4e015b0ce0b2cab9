//! The table of routes, each with the scope that it needs. [`dispatch`](super::dispatch) finds a request's in it.

use actix_web::Route;
use actix_web::http::Method;
use actix_web::web;
use twin_cluster::tokens::TokenScope;

use crate::openapi::description;
use crate::request::stale::CONSISTENCY;
use crate::routes::access::audit;
use crate::routes::access::tokens;
use crate::routes::automation;
use crate::routes::bulk::batch;
use crate::routes::bulk::exports;
use crate::routes::changes::{control as changes, list as change_list, list_file, preview as change_preview};
use crate::routes::cluster::backup;
use crate::routes::cluster::cells;
use crate::routes::cluster::certificates;
use crate::routes::cluster::nodes;
use crate::routes::cluster::round_trips;
use crate::routes::console::codes;
use crate::routes::console::files;
use crate::routes::console::sessions;
use crate::routes::content;
use crate::routes::content::delivery;
use crate::routes::fleet::enrolment;
use crate::routes::fleet::tunnels;
use crate::routes::monitoring::health;
use crate::routes::monitoring::metrics;
use crate::routes::sites::aws_things;
use crate::routes::sites::device_keys;
use crate::routes::sites::devices;
use crate::routes::sites::gateways;
use crate::routes::sites::list;
use crate::routes::sites::mqtt_devices;
use crate::routes::sites::settings;
use crate::routes::sites::summary;
use crate::routes::twins::alarms;
use crate::routes::twins::delta;
use crate::routes::twins::documents;
use crate::routes::twins::events;
use crate::routes::twins::history;
use crate::routes::twins::methods;
use crate::routes::twins::queries;
use crate::routes::twins::sections;
use crate::routes::twins::swaps::handlers as swaps;
use crate::routes::twins::transactions;

/// A path and its routes.
pub(crate) struct ApiEndpoint {
    pub(crate) path: &'static str,
    pub(crate) routes: Vec<(Method, Route)>,
    pub(crate) reads: TokenScope,
    pub(crate) changes: TokenScope,
    /// The scope of DELETE, if it differs from that of other changes.
    pub(crate) deletes: Option<TokenScope>,
    /// The endpoint concerns the node that is asked, and is never forwarded to the active one.
    pub(crate) is_local: bool,
    /// The endpoint concerns the node that its path names, and is forwarded to that node.
    pub(crate) names_node: bool,
    /// Only the active node answers it, though it needs no token.
    pub(crate) is_of_active: bool,
    /// A request that only reads is answered by the node that is asked, whichever is active, where it has this query parameter.
    pub(crate) here_with: Option<&'static str>,
}

impl ApiEndpoint {
    /// **Invariant:** what nobody thought about needs the most: unless said otherwise, whatever is no GET needs scope `operate`.
    pub(crate) fn at(path: &'static str) -> Self {
        let (reads, changes) = (TokenScope::Read, TokenScope::Operate);
        Self {
            path,
            routes: Vec::new(),
            reads,
            changes,
            deletes: None,
            is_local: false,
            names_node: false,
            is_of_active: false,
            here_with: None,
        }
    }

    /// Lets methods other than GET require only this scope.
    pub(crate) fn changed_by(mut self, scope: TokenScope) -> Self {
        self.changes = scope;
        self
    }

    /// Lets DELETE require this scope.
    pub(crate) fn deleted_by(mut self, scope: TokenScope) -> Self {
        self.deletes = Some(scope);
        self
    }

    /// A GET needs this scope, too.
    pub(crate) fn read_by(mut self, scope: TokenScope) -> Self {
        self.reads = scope;
        self
    }

    /// About the node that is asked.
    pub(crate) fn of_this_node(mut self) -> Self {
        self.is_local = true;
        self
    }

    /// About the node that the path names.
    fn of_named_node(mut self) -> Self {
        self.names_node = true;
        self
    }

    /// Open, and about what only the active node knows.
    fn of_active_node(mut self) -> Self {
        self.is_of_active = true;
        self
    }

    /// Can be read from any node's copy.
    fn with_copy(mut self) -> Self {
        self.here_with = Some(CONSISTENCY);
        self
    }

    /// Can be asked of each node, through any.
    fn of_each_node(mut self) -> Self {
        self.here_with = Some(audit::NODE);
        self
    }

    /// The scope that a method needs here.
    pub(crate) fn scope(&self, method: &Method) -> TokenScope {
        match *method {
            Method::GET | Method::HEAD => self.reads,
            Method::DELETE => self.deletes.unwrap_or(self.changes),
            _ => self.changes,
        }
    }

    pub(crate) fn on(mut self, method: Method, route: Route) -> Self {
        self.routes.push((method, route));
        self
    }
}

/// Routes that need no token.
pub(crate) fn open() -> Vec<ApiEndpoint> {
    vec![
        ApiEndpoint::at("/").on(Method::GET, web::to(files::page)),
        ApiEndpoint::at("/console/token").on(Method::POST, web::to(codes::exchange)).of_active_node(),
        ApiEndpoint::at("/console/{file:.*}").on(Method::GET, web::to(files::asset)),
        ApiEndpoint::at("/content/{id}").on(Method::GET, web::to(content::download::get_public)),
        ApiEndpoint::at("/content/{id}/{name}").on(Method::GET, web::to(content::download::get_public)),
        ApiEndpoint::at("/healthz").on(Method::GET, web::to(health::healthz)),
        ApiEndpoint::at("/readyz").on(Method::GET, web::to(health::readyz)),
        ApiEndpoint::at("/metrics").on(Method::GET, web::to(metrics::metrics)),
        ApiEndpoint::at("/openapi.json").on(Method::GET, web::to(description::get)),
        ApiEndpoint::at("/docs").on(Method::GET, web::to(description::docs_root)),
        ApiEndpoint::at("/docs/{file:.*}").on(Method::GET, web::to(description::docs)),
    ]
}

/// Routes below [`API`].
pub(crate) fn api() -> Vec<ApiEndpoint> {
    let steered = |path| {
        ApiEndpoint::at(path)
            .on(Method::GET, web::to(sections::get))
            .on(Method::PUT, web::to(sections::put))
            .on(Method::PATCH, web::to(sections::patch))
            .on(Method::DELETE, web::to(sections::delete))
            .changed_by(TokenScope::Steer)
            .with_copy()
    };
    let read = |path| ApiEndpoint::at(path).on(Method::GET, web::to(sections::get)).with_copy();
    let mut endpoints = vec![
        ApiEndpoint::at("/twins").on(Method::GET, web::to(documents::list)).with_copy(),
        ApiEndpoint::at("/query").on(Method::POST, web::to(queries::query)).changed_by(TokenScope::Read).with_copy(),
        ApiEndpoint::at("/twins:batchUpdate").on(Method::POST, web::to(batch::update)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins:batchGet").on(Method::POST, web::to(batch::get)).changed_by(TokenScope::Read),
        ApiEndpoint::at("/imports").on(Method::POST, web::to(batch::import)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/exports").on(Method::GET, web::to(exports::get)).with_copy(),
        ApiEndpoint::at("/changes")
            .on(Method::GET, web::to(changes::list))
            .on(Method::POST, web::to(changes::post))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes:preview")
            .on(Method::POST, web::to(change_preview::post))
            .changed_by(TokenScope::Read),
        ApiEndpoint::at("/changes/{id}").on(Method::GET, web::to(changes::get)),
        ApiEndpoint::at("/changes/{id}/twins").on(Method::PUT, web::to(change_list::put)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes/{id}/list").on(Method::PUT, web::to(list_file::put)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/lists:preview").on(Method::POST, web::to(list_file::preview)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes/{id}/pause").on(Method::POST, web::to(changes::pause)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes/{id}/resume")
            .on(Method::POST, web::to(changes::resume))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes/{id}/approve")
            .on(Method::POST, web::to(changes::approve))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes/{id}/cancel")
            .on(Method::POST, web::to(changes::cancel))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/changes/{id}/revert")
            .on(Method::POST, web::to(changes::revert))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins/{id}")
            .on(Method::GET, web::to(documents::get))
            .on(Method::PUT, web::to(documents::put))
            .on(Method::PATCH, web::to(documents::patch))
            .on(Method::DELETE, web::to(documents::delete))
            .changed_by(TokenScope::Steer)
            .with_copy(),
        steered("/twins/{id}/tags"),
        steered("/twins/{id}/tags/{pointer:.*}"),
        steered("/twins/{id}/desired"),
        steered("/twins/{id}/desired/{pointer:.*}"),
        read("/twins/{id}/reported"),
        read("/twins/{id}/reported/{pointer:.*}"),
        ApiEndpoint::at("/twins/{id}/delta").on(Method::GET, web::to(delta::get)).with_copy(),
        ApiEndpoint::at("/twins/{id}/alarms").on(Method::GET, web::to(alarms::get)).with_copy(),
        ApiEndpoint::at("/twins/{id}/history").on(Method::GET, web::to(history::get)).with_copy(),
        ApiEndpoint::at("/twins/{id}/methods/{name}")
            .on(Method::POST, web::to(methods::call))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins/{id}/events").on(Method::GET, web::to(events::of_twin)),
        ApiEndpoint::at("/twins:transact").on(Method::POST, web::to(transactions::post)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins/{id}/replace").on(Method::POST, web::to(swaps::replace)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins/{id}/move").on(Method::POST, web::to(swaps::relocate)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/events").on(Method::GET, web::to(events::all)),
        ApiEndpoint::at("/sites").on(Method::GET, web::to(list::list)).with_copy(),
        ApiEndpoint::at("/sites:summary").on(Method::GET, web::to(summary::get)),
        ApiEndpoint::at("/sites/{id}")
            .on(Method::GET, web::to(settings::get))
            .on(Method::PUT, web::to(settings::put))
            .on(Method::DELETE, web::to(settings::delete))
            .with_copy(),
        ApiEndpoint::at("/sites/{id}/place").on(Method::GET, web::to(crate::routes::sites::place::explain)),
        ApiEndpoint::at("/sites/{id}/content").on(Method::GET, web::to(delivery::get)),
        ApiEndpoint::at("/sites/{id}/content-rate").on(Method::PUT, web::to(delivery::put_rate)),
        ApiEndpoint::at("/sites/{id}/gateways").on(Method::POST, web::to(gateways::post)),
        ApiEndpoint::at("/sites/{id}/gateways/{name}")
            .on(Method::PATCH, web::to(gateways::patch))
            .on(Method::DELETE, web::to(gateways::delete)),
        ApiEndpoint::at("/sites/{id}/gateways/{name}/keys").on(Method::POST, web::to(gateways::rotate)),
        ApiEndpoint::at("/sites/{id}/gateways/{name}/keys/old").on(Method::DELETE, web::to(gateways::end_old_key)),
        ApiEndpoint::at("/sites/{id}/gateways/{name}/tunnels").on(Method::POST, web::to(tunnels::open)),
        ApiEndpoint::at(tunnels::USE_ROUTE).on(Method::POST, web::to(tunnels::use_tunnel)),
        ApiEndpoint::at("/gateways:invite").on(Method::POST, web::to(enrolment::invite)),
        ApiEndpoint::at("/gateways:waiting").on(Method::GET, web::to(enrolment::waiting)).read_by(TokenScope::Operate),
        ApiEndpoint::at("/gateways:accept").on(Method::POST, web::to(enrolment::accept)),
        ApiEndpoint::at("/sites/{id}/devices")
            .on(Method::GET, web::to(devices::list))
            .on(Method::POST, web::to(devices::post))
            .with_copy(),
        ApiEndpoint::at("/sites/{id}/mqtt-devices").on(Method::POST, web::to(mqtt_devices::post)),
        ApiEndpoint::at("/sites/{id}/aws-things").on(Method::POST, web::to(aws_things::post)),
        ApiEndpoint::at("/sites/{id}/aws-certificates/{sha256}").on(Method::DELETE, web::to(aws_things::revoke)),
        ApiEndpoint::at("/device-keys:rotate").on(Method::POST, web::to(device_keys::rotate)),
        ApiEndpoint::at("/certificates:reload").on(Method::POST, web::to(certificates::reload)).of_this_node(),
        ApiEndpoint::at("/cells")
            .on(Method::GET, web::to(cells::list))
            .on(Method::POST, web::to(cells::post))
            .read_by(TokenScope::Operate),
        ApiEndpoint::at("/cells/{name}").on(Method::DELETE, web::to(cells::remove)),
        ApiEndpoint::at("/cells/{name}/recover").on(Method::POST, web::to(cells::recover)),
        ApiEndpoint::at("/nodes").on(Method::GET, web::to(nodes::list)).read_by(TokenScope::Operate).with_copy(),
        ApiEndpoint::at("/nodes:invite").on(Method::POST, web::to(nodes::invite)),
        ApiEndpoint::at("/nodes:roundTrips").on(Method::GET, web::to(round_trips::list)).read_by(TokenScope::Operate),
        ApiEndpoint::at("/nodes/{name}").on(Method::DELETE, web::to(nodes::remove)),
        ApiEndpoint::at("/nodes/{name}/drain").on(Method::POST, web::to(nodes::drain)).of_named_node(),
        ApiEndpoint::at("/nodes/{name}/resume").on(Method::POST, web::to(nodes::resume)).of_named_node(),
        ApiEndpoint::at("/nodes/{name}/prefer").on(Method::POST, web::to(nodes::prefer)),
        ApiEndpoint::at("/token").on(Method::GET, web::to(tokens::shown)),
        ApiEndpoint::at("/console:invite").on(Method::POST, web::to(codes::invite)).changed_by(TokenScope::Read),
        ApiEndpoint::at("/console:signIn").on(Method::POST, web::to(sessions::sign_in)).changed_by(TokenScope::Read),
        ApiEndpoint::at("/console:signOut").on(Method::POST, web::to(sessions::sign_out)).changed_by(TokenScope::Read),
        ApiEndpoint::at("/tokens")
            .on(Method::GET, web::to(tokens::list))
            .on(Method::POST, web::to(tokens::post))
            .read_by(TokenScope::Operate),
        ApiEndpoint::at("/tokens/{name}").on(Method::DELETE, web::to(tokens::delete)),
        ApiEndpoint::at("/audit").on(Method::GET, web::to(audit::list)).read_by(TokenScope::Operate).of_each_node(),
        ApiEndpoint::at("/backup").on(Method::POST, web::to(backup::post)),
    ];
    endpoints.extend(automation::endpoints());
    endpoints.extend(content::endpoints());
    endpoints
}

/// The scope that an operation needs, by the path that the description has for it.
pub(crate) fn scope_of(endpoints: &[ApiEndpoint], path: &str, method: &Method) -> Option<TokenScope> {
    let path = path.strip_prefix(API)?;
    endpoints.iter().find(|endpoint| endpoint.path.replace(":.*}", "}") == path).map(|endpoint| endpoint.scope(method))
}

/// The path prefix of the routes of [`api`].
pub(crate) const API: &str = "/api/v1";
