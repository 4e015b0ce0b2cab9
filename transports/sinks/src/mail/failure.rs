//! Classifies e-mail failures by the stage of the SMTP session and the class of the reply code.

/// The kind of an e-mail failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailFailure {
    /// The server cannot be reached, or currently accepts no mail.
    Server,
    /// The server or the identity provider refuses the credentials.
    Login,
    /// The server refuses the sender or this client.
    Sender,
    /// The server has temporarily refused the recipient or the message, or has not confirmed the message.
    Deferred,
    /// The server has permanently refused the recipient or the message.
    Rejected,
}

/// A failure to send an e-mail. The error message is safe to show and to log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct MailError {
    /// The kind of failure.
    pub failure: MailFailure,
    /// A description of the failure, including the server's reply if there was one.
    pub message: String,
}

/// A step of an SMTP session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Greeting,
    Login,
    Sender,
    Recipient,
    Data,
    Content,
}

impl Stage {
    /// Classifies a failure at this stage. `code` is the SMTP reply code, if the server replied.
    pub(super) fn failure(self, code: Option<u16>, text: &str) -> MailFailure {
        // Postfix delays its rejections of the client and the sender until RCPT. X.1.7 and X.1.8 are RFC 3463's codes
        // for a bad sender address.
        const OF_SENDER: [&str; 5] =
            [" 5.1.7 ", " 5.1.8 ", "Sender address rejected", "Client host rejected", "Helo command rejected"];
        let is_permanent = code.is_some_and(|code| code >= 500);
        match self {
            Self::Login if is_permanent => MailFailure::Login,
            Self::Sender if is_permanent => MailFailure::Sender,
            Self::Greeting | Self::Login | Self::Sender => MailFailure::Server,
            _ if !is_permanent => MailFailure::Deferred,
            _ if code == Some(530) || OF_SENDER.iter().any(|mark| text.contains(mark)) => MailFailure::Sender,
            _ => MailFailure::Rejected,
        }
    }
}
