//! Presets for the uplink messages of LoRaWAN network servers, which decode the device's payload.

/// The MQTT topic and message layout of a network server's uplinks.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NetworkServer {
    /// The name of the preset.
    pub preset: &'static str,
    /// The MQTT topic.
    pub topic: &'static str,
    /// The default pattern for the twin id when the preset is used in an agent's map.
    pub twin_in_site: &'static str,
    /// The default pattern for the twin id when the preset is used in a template's `messages`.
    pub twin: &'static str,
    values: &'static str,
    time: &'static str,
}

impl NetworkServer {
    /// All presets.
    pub const ALL: [Self; 2] = [
        Self {
            preset: "chirpstack",
            topic: "application/{app}/device/{eui}/event/up",
            twin_in_site: "{site}-{eui}",
            twin: "{/deviceInfo/devEui}",
            values: "/object",
            time: "/time",
        },
        Self {
            preset: "things-stack",
            topic: "v3/{app}/devices/{name}/up",
            twin_in_site: "{site}-{name}",
            twin: "{/end_device_ids/device_id}",
            values: "/uplink_message/decoded_payload",
            time: "/received_at",
        },
    ];

    /// Finds a preset.
    pub fn named(preset: &serde_json::Value) -> Option<Self> {
        Self::ALL.into_iter().find(|server| preset == server.preset)
    }

    /// Fills in the preset's `reported`, `time` and `history` settings where the map does not define them.
    pub fn fill(self, map: &mut crate::Object) {
        map.entry("reported").or_insert_with(|| serde_json::json!({"*": self.values}));
        map.entry("time").or_insert_with(|| self.time.into());
        if !map.contains_key("each") {
            map.entry("history").or_insert_with(|| format!("{}/history", self.values).into());
        }
    }
}
