//! Lays out a store's devices and assigns them to gateways.

use std::str::FromStr;

use twin_core::ids::{IdError, TwinId};

use super::device::Kind;

/// The prefix of a store's twin ids. Ids are unique within a cluster, so each of its stores needs a different prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdPrefix(String);

impl FromStr for IdPrefix {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        // Validates the prefix with the longest id that a layout can produce.
        TwinId::new(&format!("{text}{}-{}", Kind::Screen.name(), usize::MAX))?;
        Ok(Self(text.to_owned()))
    }
}

impl IdPrefix {
    /// The prefix as it was given.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A device and its gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The id of the device's twin.
    pub id: TwinId,
    /// The kind of device.
    pub kind: Kind,
    /// Index of its gateway.
    pub gateway: usize,
}

/// Lays out a store's devices. Each group of 20 devices has 16 labels, 3 sensors and a screen. Starting with the third
/// sensor, up to `fridges` sensors are replaced by fridges. The layout is deterministic, so a restarted store uses the
/// same twins.
pub fn layout(prefix: &IdPrefix, devices: usize, fridges: usize, gateways: usize) -> Vec<Placed> {
    let mut counts = [0; 4];
    (0..devices)
        .map(|index| {
            let kind = match index % 20 {
                19 => Kind::Screen,
                5 | 11 | 17 if index >= 17 && counts[Kind::Fridge as usize] < fridges => Kind::Fridge,
                5 | 11 | 17 => Kind::Sensor,
                _ => Kind::Label,
            };
            let count = &mut counts[kind as usize];
            *count += 1;
            let name = format!("{}{}-{count:04}", prefix.as_str(), kind.name());
            let id = TwinId::new(&name).unwrap_or_else(|error| unreachable!("{name} is a twin id: {error}"));
            Placed { id, kind, gateway: index % gateways.max(1) }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_has_each_device_once_and_loads_its_gateways_evenly() {
        let placed = layout(&IdPrefix::default(), 1000, 1, 10);
        let ids: std::collections::HashSet<_> = placed.iter().map(|p| p.id.clone()).collect();
        assert_eq!(ids.len(), 1000);
        for gateway in 0..10 {
            assert_eq!(placed.iter().filter(|p| p.gateway == gateway).count(), 100);
        }
        let of = |kind| placed.iter().filter(|p| p.kind == kind).count();
        assert_eq!((of(Kind::Label), of(Kind::Sensor), of(Kind::Screen), of(Kind::Fridge)), (800, 149, 50, 1));
    }
}
