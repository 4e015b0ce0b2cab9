//! A twin's durable timers.

use std::time::Duration;

use serde_json::{Value, json};
use twin_api::automation::{Reminder, Reminders};

use super::{found, twins};
use crate::{Client, Error, Method, Request};

/// A reminder to set. It needs `first`, `every` or both, which are rounded up to whole seconds.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct NewReminder {
    /// The time until the first firing. Defaults to `every`.
    pub first: Option<Duration>,
    /// The period, at least 10 seconds.
    pub every: Option<Duration>,
    /// A payload of up to 512 bytes, published with each firing.
    pub payload: Value,
}

impl NewReminder {
    /// Builds the request that sets the reminder. The request is not retried after a lost response, because the
    /// reminder may already have fired.
    pub fn request(&self, id: &str, name: &str) -> Result<Request, Error> {
        let mut body = json!({ "payload": self.payload });
        for (member, duration) in [("in", self.first), ("every", self.every)] {
            if let Some(duration) = duration {
                body[member] = format!("PT{}S", duration.as_millis().div_ceil(1000)).into();
            }
        }
        Ok(Request::new(Method::PUT, twins::path(id)?.segment("reminders")?.segment(name)?).json(body))
    }
}

impl Client {
    /// Lists a twin's reminders.
    pub fn reminders(&self, id: &str) -> Result<Vec<Reminder>, Error> {
        Ok(self.send(&Request::get(twins::path(id)?.segment("reminders")?))?.json::<Reminders>()?.items)
    }

    /// Creates or replaces a reminder.
    pub fn put_reminder(&self, id: &str, name: &str, reminder: &NewReminder) -> Result<Reminder, Error> {
        self.send(&reminder.request(id, name)?)?.json()
    }

    /// Deletes a reminder, if it exists.
    pub fn delete_reminder(&self, id: &str, name: &str) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, twins::path(id)?.segment("reminders")?.segment(name)?);
        found(self.send(&request.repeatable()), "reminder-not-found").map(drop)
    }
}
