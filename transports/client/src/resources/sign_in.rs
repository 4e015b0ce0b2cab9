//! Sign-in by a link in an e-mail.

use twin_api::access::NewToken;
use twin_api::console::{CodeExchange, LinkRequest};

use crate::{ApiPath, Client, Error, Method, Request};

impl Client {
    /// Requests that a sign-in link be sent to an e-mail address. The result does not reveal whether the address has a
    /// role.
    pub fn request_sign_in_link(&self, address: &str) -> Result<(), Error> {
        self.send(
            &Request::new(Method::POST, ApiPath::public("/sign-in/link"))
                .json_of(&LinkRequest { address: address.to_owned(), back: None }),
        )
        .map(drop)
    }

    /// Redeems the single-use code of a sign-in link, and returns the bearer token of the new session.
    pub fn exchange_sign_in_code(&self, code: &str) -> Result<String, Error> {
        let request = Request::new(Method::POST, ApiPath::public("/console/token"))
            .json_of(&CodeExchange { code: Some(code.to_owned()) });
        Ok(self.send(&request)?.json::<NewToken>()?.token)
    }
}
