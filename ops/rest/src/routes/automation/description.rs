//! The OpenAPI schemas of automation's request bodies, and the path parameter `name`.

#![allow(dead_code, reason = "the types document bodies that `twin-automation` parses")]

use utoipa::ToSchema;
use utoipa::openapi::RefOr;
use utoipa::openapi::path::ParameterIn;

use crate::openapi::description::text_parameter;
use crate::route::Route;

/// Sets `desired` and opens an alarm while a condition holds. It needs `when` or `silentFor`, and `desired` or `alarm`.
#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct RuleInput {
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false, example = "tags.kind = 'fridge'")]
    r#where: Option<String>,
    /// The condition that activates the rule.
    #[schema(nullable = false, example = "properties.reported.temperature > 8")]
    when: Option<String>,
    /// How long `when` must hold before the rule becomes active.
    #[schema(
        nullable = false,
        example = "PT5M",
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    r#for: Option<String>,
    /// The condition that deactivates the rule. By default, the rule becomes inactive once its `when` condition has
    /// been false for the `for` duration.
    #[schema(nullable = false)]
    until: Option<String>,
    /// Instead of `when`: activates the rule when the device has sent nothing for this long.
    #[schema(
        nullable = false,
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    silent_for: Option<String>,
    /// Translations of the alarm's `title`, `instruction` and `actions`, by language (`en`, `de`, `es` or `zh`).
    #[schema(nullable = false, value_type = Option<Object>)]
    translations: Option<()>,
    /// Merge patch of `desired`, applied when the rule becomes active.
    #[schema(nullable = false, value_type = Option<Object>)]
    desired: Option<()>,
    /// Values to set for the properties in `desired` when the rule becomes inactive. If omitted, the properties keep
    /// their values.
    #[schema(nullable = false, value_type = Option<Object>)]
    otherwise: Option<()>,
    #[schema(nullable = false, inline)]
    alarm: Option<RuleAlarm>,
    /// How coverage treats the rule; needs `alarm`. If `true`, a selected twin that lacks a value used in `when` counts
    /// as unwatched. If `false`, coverage ignores the rule.
    #[schema(nullable = false)]
    required: Option<bool>,
    /// Where the rule runs: `cluster`, the default, or `store`, which runs it on the box that serves the twin, even
    /// while the store is offline.
    #[schema(nullable = false, pattern = "^(cluster|store)$")]
    run: Option<String>,
    /// The periods in which the rule may become active, in the site's local time: a single period or an array.
    #[schema(nullable = false, value_type = Option<serde_json::Value>, example = json!({"days": ["mon", "tue"], "from": "04:00", "to": "02:30"}))]
    during: Option<()>,
}

/// The alarm that is open while the rule is active.
#[derive(ToSchema)]
struct RuleAlarm {
    #[schema(nullable = false, pattern = "^(warning|major|critical)$")]
    severity: Option<String>,
    /// The alarm's headline. `{device}` is replaced by the device's title.
    #[schema(nullable = false, min_length = 1, max_length = 64, example = "{device} is too warm")]
    title: Option<String>,
    /// What to do about the alarm.
    #[schema(nullable = false, min_length = 1, max_length = 400)]
    instruction: Option<String>,
    /// Predefined notes that a person can choose from when acknowledging the alarm.
    #[schema(nullable = false, max_items = 4)]
    actions: Option<Vec<String>>,
}

/// Refuses invalid `tags` and `desired` from any writer. It needs `desired`, `tags` or `require`.
#[derive(ToSchema)]
pub(super) struct FilterInput {
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false)]
    r#where: Option<String>,
    /// A JSON Schema for `desired`. The supported keywords are `type`, `enum`, `minimum`, `maximum`, `maxLength`,
    /// `required`, `properties` and `additionalProperties`.
    #[schema(nullable = false, value_type = Option<Object>)]
    desired: Option<()>,
    /// JSON Schema for `tags`, with the same keywords as `desired`.
    #[schema(nullable = false, value_type = Option<Object>)]
    tags: Option<()>,
    /// A condition on `tags` and `desired` that must be true after a write.
    #[schema(nullable = false, example = "properties.desired.price >= tags.lowestPrice")]
    require: Option<String>,
}

/// Supplies default values for new twins, describes their properties for display, and admits new devices.
#[derive(ToSchema)]
pub(super) struct TemplateInput {
    /// Selects the twins by an id pattern, with at most one `*` and one `{site}`. Only a pattern that ends in `@{site}`
    /// selects boxes.
    #[schema(nullable = false, example = "{site}-fridge-*")]
    id: Option<String>,
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false)]
    r#where: Option<String>,
    /// The tags of a new twin.
    #[schema(nullable = false, value_type = Option<Object>)]
    tags: Option<()>,
    /// The desired properties of a new twin.
    #[schema(nullable = false, value_type = Option<Object>)]
    desired: Option<()>,
    /// Registers a matching device at its first report, as long as its site has fewer than this many twins that match
    /// `id`.
    #[schema(nullable = false, minimum = 1, maximum = 20_000)]
    admit: Option<u32>,
    /// Lets the first call or message to a matching id create its twin. Needs `admit`.
    #[schema(nullable = false)]
    create: Option<bool>,
    /// Maps the devices' telemetry and HTTP messages to reported values. Its members are `reported`, `except`,
    /// `values`, `invalid`, `valid`, `time`, `zone`, `each`, `history`, `expect`, `twin` and `preset`.
    #[schema(nullable = false, value_type = Option<Object>)]
    messages: Option<()>,
    /// Translations by language (`en`, `de`, `es` or `zh`): the template's `title`, and under `properties` each
    /// property's `title` and `labels`, and the `instruction` and `actions` of its `watch`.
    #[schema(nullable = false, value_type = Option<Object>)]
    translations: Option<()>,
    /// The heading under which the console lists the devices.
    #[schema(nullable = false, max_length = 64)]
    title: Option<String>,
    /// A description of each property, with the optional members `title`, `unit`, `decimals`, `min`, `max`, `minTag`,
    /// `maxTag`, `limitRange`, `labels`, `list`, `absolute`, `maxAge` and `watch`. `watch` is a boolean, or an object
    /// with `for`, `severity`, `critical`, `valid`, `during`, `instruction` and `actions`.
    #[schema(nullable = false, value_type = Option<Object>)]
    properties: Option<()>,
}

/// Definitions and sites to test.
#[derive(ToSchema)]
pub(super) struct ConfigInput {
    /// The definitions, which are tested in order. Each test assumes that the valid definitions before it are stored.
    #[schema(nullable = false, inline, max_items = 512)]
    definitions: Option<Vec<ConfigDefinition>>,
    /// The sites, each with `site`, and optionally `title`, `tags`, `timeZone`, `calendar`, and a box's `serial` and
    /// `gateway`.
    #[schema(nullable = false, value_type = Option<Vec<Object>>)]
    sites: Option<()>,
    /// Tests policies as if the roles and sinks that are not in the request were deleted.
    #[schema(nullable = false)]
    prune: Option<bool>,
    #[schema(nullable = false, inline)]
    effects: Option<ConfigEffects>,
}

/// Requests an audit of the twins' coverage under the tested definitions, which runs only if all of them are valid.
/// With `prune`, the audit assumes that all definitions that are not in the request are deleted. A behaviour's
/// definition may be given as the `after` value that an earlier test of that behaviour returned.
#[derive(ToSchema)]
#[schema(rename_all = "camelCase")]
struct ConfigEffects {
    /// The tags of the sites that are new or whose tags change, by site.
    #[schema(nullable = false, value_type = Option<Object>)]
    site_tags: Option<()>,
    /// Changes to twins that the audit assumes. `tags` maps each twin id to a merge patch, or to null for a deleted
    /// twin. `after` and `through` limit the audit to a range of twin ids.
    #[schema(nullable = false, value_type = Option<Object>)]
    twins: Option<()>,
    /// The gateways that would be removed, each as `SITE/NAME`.
    #[schema(nullable = false)]
    removed_gateways: Option<Vec<String>>,
    /// The definitions that would be deleted, each as `COLLECTION/NAME`.
    #[schema(nullable = false)]
    removed_definitions: Option<Vec<String>>,
    /// Ignored, since coverage is always on.
    #[schema(nullable = false)]
    enable_coverage: Option<bool>,
}

#[derive(ToSchema)]
struct ConfigDefinition {
    /// The collection, such as `rules`.
    kind: String,
    name: String,
    /// The definition, as in the body of its PUT request.
    #[schema(value_type = Object)]
    definition: (),
}

/// Records the minimum and maximum of a numeric reported property for each time step.
#[derive(ToSchema)]
#[schema(rename_all = "camelCase")]
pub(super) struct SeriesInput {
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false)]
    r#where: Option<String>,
    /// The reported property.
    #[schema(example = "properties.reported.temperature")]
    path: String,
    /// The length of a step, from 10 seconds to a day; `PT5M` by default.
    #[schema(
        nullable = false,
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    step: Option<String>,
    /// How long points are kept, up to 316,800 steps; the latest 288 steps by default.
    #[schema(
        nullable = false,
        max_length = 32,
        example = "P365D",
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    keep: Option<String>,
    /// Rounds values to this many decimal places, which makes them smaller to store; exact by default.
    #[schema(nullable = false, maximum = 6)]
    decimals: Option<u8>,
    /// Selects only the twins that have a watch on the property. True for a series that a watch created.
    #[schema(nullable = false)]
    watched_only: Option<bool>,
}

/// Delivers alarms, events, reminders and readings to another system.
#[derive(ToSchema)]
#[schema(rename_all = "camelCase")]
pub(super) struct SinkInput {
    /// The protocol.
    #[schema(pattern = "^(webhook|chat|alertmanager|influx|mqtt|email|heartbeat)$")]
    format: String,
    /// The receiver's URL, whose host must be in `--sink-hosts`. Never returned. If omitted, an existing sink keeps its
    /// URL.
    #[schema(nullable = false, max_length = 2048)]
    url: Option<String>,
    /// Sent in the `Authorization` header. Never returned.
    #[schema(nullable = false, max_length = 2048)]
    token: Option<String>,
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false)]
    r#where: Option<String>,
    /// What the sink sends: any of `alarm`, `event` and `reminder`. By default, a sink sends only alarms, or none of
    /// the three if it has `readings`.
    #[schema(nullable = false)]
    send: Option<Vec<String>>,
    /// Whether the sink's alarms count as reaching a person, for coverage. True by default for `alertmanager` and
    /// `chat`.
    #[schema(nullable = false)]
    pages: Option<bool>,
    /// Reported properties to send whenever they are reported.
    #[schema(nullable = false, max_items = 16)]
    readings: Option<Vec<String>>,
    /// The reported property that holds the time of a reading.
    #[schema(nullable = false)]
    time: Option<String>,
    /// The sender address of an e-mail sink (a sink whose `url` begins with `smtp://` or `smtps://`).
    #[schema(nullable = false)]
    from: Option<String>,
    /// The topic of an MQTT sink; `twinmesh/{site}/{twin}/{type}` by default.
    #[schema(nullable = false)]
    topic: Option<String>,
    /// PEM certificates to trust in place of the system's: those of a CA, or the receiver's own.
    #[schema(nullable = false)]
    ca: Option<String>,
    /// The PEM client certificate that the sink presents to its receiver, followed by its chain.
    #[schema(nullable = false)]
    client_certificate: Option<String>,
    /// The PEM key of `clientCertificate`. Never returned. If omitted, a sink with the same URL keeps its key.
    #[schema(nullable = false, max_length = 8192)]
    client_key: Option<String>,
    /// The OAuth 2 token endpoint of an e-mail sink that signs in by XOAUTH2 with client credentials. Its host must be
    /// in `--sink-hosts`.
    #[schema(nullable = false, max_length = 2048)]
    token_url: Option<String>,
    /// The OAuth 2 client id to present to `tokenUrl`.
    #[schema(nullable = false)]
    client_id: Option<String>,
    /// The OAuth 2 client secret. Never returned. If omitted, a sink with the same `url` and `tokenUrl` keeps its
    /// secret.
    #[schema(nullable = false, max_length = 2048)]
    client_secret: Option<String>,
    /// The scope to request from `tokenUrl`.
    #[schema(nullable = false)]
    scope: Option<String>,
}

/// A site's edit policy: what may be edited on its boxes, even offline. Omitted members stay as they are.
#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct EditPolicyInput {
    /// JSON pointers to the desired properties that the store may edit, such as `/price`. A new site starts with none.
    #[schema(nullable = false, max_items = 16)]
    editable: Option<Vec<String>>,
    /// JSON pointers to the desired properties that act as guards: a person's edit is overruled if a guard has changed
    /// in the meantime. A new site starts with `/sku`.
    #[schema(nullable = false, max_items = 16)]
    guards: Option<Vec<String>>,
    /// How long an offline box accepts the tokens of handheld terminals, from an hour to 7 days. A new site starts with
    /// `P7D`.
    #[schema(
        nullable = false,
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    offline_for: Option<String>,
}

/// A reminder. It needs `in`, `every` or both.
#[derive(ToSchema)]
pub(super) struct ReminderInput {
    /// The delay until the reminder first fires; defaults to the `every` interval.
    #[schema(
        nullable = false,
        example = "PT15M",
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    r#in: Option<String>,
    /// The repeat interval, at least 10 seconds.
    #[schema(
        nullable = false,
        example = "PT6H",
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    every: Option<String>,
    /// Any JSON of up to 512 bytes.
    payload: Option<serde_json::Value>,
}

/// Runs code for each twin that it selects. A new behaviour needs `code` or `module`; if both are omitted, an existing
/// behaviour keeps its code.
#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct BehaviourInput {
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false)]
    r#where: Option<String>,
    /// The triggers of the code: any of `reported`, `desired`, `tags`, `event`, `reminder`, `message`, `call` and
    /// `method`; by default `reported`, `message` and `reminder`.
    #[schema(nullable = false)]
    on: Option<Vec<String>>,
    /// The other sites whose messages are accepted, or `["*"]` for all; none by default.
    #[schema(nullable = false)]
    from_sites: Option<Vec<String>>,
    /// Whether the gateways of a twin's site may call the behaviour; false by default.
    #[schema(nullable = false)]
    from_gateways: Option<bool>,
    /// Where the code runs: `cluster`, the default, or `store`, on the box that serves the twin. A store behaviour
    /// supports the triggers `reported` (the default), `event`, `call` and `method`.
    #[schema(nullable = false)]
    run: Option<String>,
    /// The code's file name, shown in error messages.
    #[schema(nullable = false)]
    script: Option<String>,
    /// A script that defines the function `turn`, or an ES module.
    #[schema(nullable = false)]
    code: Option<String>,
    /// A WebAssembly module, in base64.
    #[schema(nullable = false)]
    module: Option<String>,
}

/// A test run: `code` or `module`, and at most one cause (trigger), which is an empty report by default.
#[derive(ToSchema)]
pub(super) struct BehaviourTestInput {
    /// The code's file name, shown in error messages.
    #[schema(nullable = false)]
    script: Option<String>,
    /// A script that defines the function `turn`, or an ES module.
    #[schema(nullable = false)]
    code: Option<String>,
    /// A WebAssembly module, in base64.
    #[schema(nullable = false)]
    module: Option<String>,
    /// The behaviour's state before the run; by default the state stored in the twin.
    state: Option<serde_json::Value>,
    /// A merge patch of `reported`.
    #[schema(nullable = false, value_type = Option<Object>)]
    reported: Option<()>,
    /// A merge patch of `desired`.
    #[schema(nullable = false, value_type = Option<Object>)]
    desired: Option<()>,
    /// A merge patch of `tags`.
    #[schema(nullable = false, value_type = Option<Object>)]
    tags: Option<()>,
    /// An event, with `name` and `payload`.
    #[schema(nullable = false, value_type = Option<Object>)]
    event: Option<()>,
    /// A reminder, with `name` and `payload`.
    #[schema(nullable = false, value_type = Option<Object>)]
    reminder: Option<()>,
    /// A message, with `name`, `payload` and `from`.
    #[schema(nullable = false, value_type = Option<Object>)]
    message: Option<()>,
    /// A call, with `name`, `payload` and `caller`.
    #[schema(nullable = false, value_type = Option<Object>)]
    call: Option<()>,
    /// The outcome of an invoked method, with `name` and either `status` and `payload`, or `error`.
    #[schema(nullable = false, value_type = Option<Object>)]
    method: Option<()>,
}

/// The body of a message or a call to a twin's behaviour.
#[derive(ToSchema)]
pub(super) struct MessageInput {
    /// Any JSON of up to 16 KiB.
    payload: Option<serde_json::Value>,
}

/// Adds the OpenAPI description of the path parameter `name`, if the route's path has that parameter.
pub(super) fn with_name_parameter(mut route: Route) -> Route {
    if route.path.contains("{name}") {
        route.extensions.push(|operation| {
            let what = "The name of the definition, reminder, message or call";
            let name = text_parameter("name", ParameterIn::Path, what, (1, 64, r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$"));
            operation.parameters.get_or_insert_default().push(RefOr::T(name));
        });
    }
    route
}
