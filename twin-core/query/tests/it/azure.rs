//! Queries that Azure's own tools send, and examples from its manual.

use twin_query::{ParsedQuery, QueriedCollection, ResultShape};

#[test]
fn queries_of_azures_tools_parse() {
    let explorer = "
    SELECT deviceId as DeviceId,
    status as Status,
    lastActivityTime as LastActivityTime,
    statusUpdatedTime as StatusUpdatedTime,
    authenticationType as AuthenticationType,
    cloudToDeviceMessageCount as CloudToDeviceMessageCount,
    connectionState as ConnectionState,
    capabilities.iotEdge as IotEdge,
    modelId as ModelId
    FROM devices";
    for (text, wants) in [
        (explorer.to_owned(), ResultShape::Fields),
        (format!("{explorer} WHERE STARTSWITH(devices.deviceId, 'device1')"), ResultShape::Fields),
        (format!("{explorer} WHERE (capabilities.iotEdge=false AND status='enabled')"), ResultShape::Fields),
        ("select * from devices where capabilities.iotEdge = true".to_owned(), ResultShape::Twins),
        ("SELECT deviceId, deviceScope FROM devices".to_owned(), ResultShape::Fields),
        ("select * from devices where deviceId in ['a','b']".to_owned(), ResultShape::Twins),
        ("SELECT deviceId FROM devices WHERE configurations.[[firmware-285]].status='Applied'".to_owned(), ResultShape::Fields),
        ("select count() AS numberOfDevices from devices".to_owned(), ResultShape::Groups),
        (
            "SELECT properties.reported.telemetryConfig.status AS status, COUNT() AS numberOfDevices FROM devices \
             GROUP BY properties.reported.telemetryConfig.status"
                .to_owned(),
            ResultShape::Groups,
        ),
        ("SELECT DeviceId, LastActivityTime FROM devices WHERE status = 'enabled' AND connectionState = 'Disconnected'".to_owned(), ResultShape::Fields),
        ("SELECT * FROM devices WHERE properties.desired.$version = properties.reported.lastDesiredVersion".to_owned(), ResultShape::Twins),
        ("SELECT * FROM devices WHERE properties.reported.$metadata.$lastUpdated > '2026-12-24'".to_owned(), ResultShape::Twins),
    ] {
        let query = ParsedQuery::parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!((query.collection(), query.wants()), (QueriedCollection::Devices, wants), "{text}");
    }
}

#[test]
fn modules_and_jobs_are_collections_of_their_own() {
    for (text, collection) in [
        ("select * from devices.modules where devices.deviceId = 'a' and moduleId='m'", QueriedCollection::Modules),
        ("SELECT deviceId, moduleId FROM devices.modules WHERE devices.modules.tags.a = 1", QueriedCollection::Modules),
        (
            "SELECT * FROM devices.jobs WHERE devices.jobs.jobId = 'j' AND devices.jobs.deviceId = 'a'",
            QueriedCollection::Jobs,
        ),
        ("SELECT * FROM devices.jobs", QueriedCollection::Jobs),
    ] {
        let query = ParsedQuery::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(query.collection(), collection, "{text}");
    }
}
