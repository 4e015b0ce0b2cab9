//! Encryption at rest (*sealing*), with ring's AES-256-GCM, under a key that is not stored in the data directory.
//!
//! **Encrypted:** the values of all rows in `state.redb`, and all entries in `log.journal` (whose salts and encryption
//! header are in `log.redb`).
//!
//! **Not encrypted:** row keys in `state.redb`, which contain identifiers such as the ids of twins, sites and gateways;
//! votes, and the log ids and memberships outside entries; sizes and counts.
//!
//! Each value is bound to its location (file, family, group and key, or group and index), so it cannot be substituted
//! for another. Replacing a value by an older one from the same location is not detected.
//!
//! **Nonces never repeat.** Each opening of a file generates a salt of 32 random bytes, and makes it durable before
//! anything is encrypted with it. The cipher's key is derived from the operator's key, that salt and the file's name.
//! Nonces count from 0, in an in-memory counter that is never reset. After a crash, a restart, a copy of the directory
//! or a restore, there is a new salt and hence a new key. (A snapshot of a *running* virtual machine includes the
//! counter, so it must not be resumed twice.)
//!
//! Layout of a value: number of the salt (4 bytes), nonce (8), ciphertext, tag (16). That is [`SEAL_OVERHEAD_BYTES`]
//! more than the plaintext.

mod key;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::rand::SecureRandom;

pub use key::{InvalidStateKey, STATE_KEY_BYTES, StateKey};

use crate::disk::Disk;
use crate::failure::DataFileKind;
use crate::open_error::OpenError;

/// Row 0 holds the format and the key check value. The other rows hold the salts, by number.
const SEAL: TableDefinition<'static, u32, &[u8]> = TableDefinition::new("seal");
const HEADER: u32 = 0;
/// Format of the table and of sealed values.
const FORMAT: u8 = 1;
const SALT_BYTES: usize = 32;
const HEAD_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
/// Number of bytes that sealing adds to a value.
pub const SEAL_OVERHEAD_BYTES: usize = HEAD_BYTES + TAG_BYTES;

/// How values are sealed at rest.
#[derive(Clone)]
pub struct SealOptions {
    /// The operator's key.
    pub key: StateKey,
    /// Whether to encrypt new files and refuse unencrypted ones. If `false`, the key only opens files that are already
    /// encrypted.
    pub is_wanted: bool,
    /// The source of randomness for salts.
    pub random: Arc<dyn SecureRandom + Send + Sync>,
}

impl fmt::Debug for SealOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealOptions").finish_non_exhaustive()
    }
}

/// Encrypts and decrypts the values of one file.
pub(crate) struct ValueCipher {
    file: DataFileKind,
    key: StateKey,
    salts: BTreeMap<u32, Vec<u8>>,
    /// Number of the salt that was generated for the current opening of the file.
    epoch: u32,
    cipher: LessSafeKey,
    /// The next nonce.
    count: AtomicU64,
    /// Ciphers of earlier openings, derived on demand.
    older: RwLock<HashMap<u32, Arc<LessSafeKey>>>,
}

/// A value that cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an encrypted value in {0} is corrupt, or was copied from another location")]
pub(crate) struct DecryptError(DataFileKind);

/// Writes the encryption header into a new file, if encryption is wanted. The header marks the file as encrypted and
/// identifies the key, before the file has any values.
pub(crate) fn write_header(write: &redb::WriteTransaction, seal: Option<&SealOptions>) -> Result<(), redb::Error> {
    let Some(seal) = seal.filter(|seal| seal.is_wanted) else { return Ok(()) };
    let mut header = vec![FORMAT];
    header.extend_from_slice(&seal.key.check());
    write.open_table(SEAL)?.insert(HEADER, header.as_slice())?;
    Ok(())
}

impl ValueCipher {
    /// Checks the key, durably stores a new salt, and returns the file's cipher; `None` if the file is not encrypted.
    pub(crate) fn open(
        database: &Database,
        disk: &dyn Disk,
        file: DataFileKind,
        options: Option<&SealOptions>,
    ) -> Result<Option<Arc<Self>>, OpenError> {
        let path = || disk.path(file);
        let damaged = |error: redb::Error| OpenError::of_redb(path(), error);
        let rows = read(database).map_err(damaged)?;
        let (mut salts, options) = match (rows, options) {
            (None, Some(options)) if options.is_wanted => return Err(OpenError::NotSealed { path: path() }),
            (None, _) => return Ok(None),
            (Some(_), None) => return Err(OpenError::KeyMissing { path: path() }),
            (Some(salts), Some(options)) => (salts, options),
        };

        let header = salts.remove(&HEADER).unwrap_or_default();
        match header.split_first() {
            Some((&FORMAT, check)) if check == options.key.check() => {}
            Some((&FORMAT, _)) => return Err(OpenError::KeyWrong { path: path() }),
            Some((&found, _)) => {
                return Err(OpenError::Newer { path: path(), found: found.into(), reads: FORMAT.into() });
            }
            None => return Err(damaged(redb::Error::Corrupted("the encryption header is empty".to_owned()))),
        }

        let mut salt = vec![0; SALT_BYTES];
        options.random.fill(&mut salt).map_err(|_| OpenError::Entropy { path: path() })?;
        let epoch = salts.last_key_value().map_or(HEADER, |(epoch, _)| *epoch) + 1;
        write(database, epoch, &salt).map_err(damaged)?;
        let cipher = options.key.cipher(&salt, file.file_name());
        salts.insert(epoch, salt);

        let key = options.key.clone();
        let count = AtomicU64::new(0);
        let older = RwLock::default();
        Ok(Some(Arc::new(Self { file, key, salts, epoch, cipher, count, older })))
    }

    /// Encrypts a value, and binds it to its location `place`.
    pub(crate) fn seal(&self, place: &[&[u8]], value: &[u8]) -> Vec<u8> {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let mut sealed = Vec::with_capacity(value.len() + SEAL_OVERHEAD_BYTES);
        sealed.extend_from_slice(&self.epoch.to_be_bytes());
        sealed.extend_from_slice(&count.to_be_bytes());
        sealed.extend_from_slice(value);
        let tag =
            self.cipher.seal_in_place_separate_tag(nonce(count), Aad::from(place.concat()), &mut sealed[HEAD_BYTES..]);
        match tag {
            Ok(tag) => sealed.extend_from_slice(tag.as_ref()),
            // Encryption fails only for values of 64 GiB or more.
            Err(_) => unreachable!("rows and entries are bounded"),
        }
        sealed
    }

    /// Decrypts a value that was encrypted for the location `place`.
    pub(crate) fn unseal(&self, place: &[&[u8]], sealed: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let not_opened = DecryptError(self.file);
        let (head, rest) = sealed.split_at_checked(HEAD_BYTES).ok_or(not_opened)?;
        let (epoch, count) = head.split_at(4);
        let epoch = epoch.try_into().map(u32::from_be_bytes).map_err(|_| not_opened)?;
        let count = count.try_into().map(u64::from_be_bytes).map_err(|_| not_opened)?;
        let mut value = rest.to_vec();
        let aad = Aad::from(place.concat());
        let length = if epoch == self.epoch {
            self.cipher.open_in_place(nonce(count), aad, &mut value).map_err(|_| not_opened)?.len()
        } else {
            let cipher = self.older(epoch).ok_or(not_opened)?;
            cipher.open_in_place(nonce(count), aad, &mut value).map_err(|_| not_opened)?.len()
        };
        value.truncate(length);
        Ok(value)
    }

    fn older(&self, epoch: u32) -> Option<Arc<LessSafeKey>> {
        if let Some(cipher) = self.older.read().get(&epoch) {
            return Some(Arc::clone(cipher));
        }
        let cipher = Arc::new(self.key.cipher(self.salts.get(&epoch)?, self.file.file_name()));
        self.older.write().insert(epoch, Arc::clone(&cipher));
        Some(cipher)
    }
}

impl From<DecryptError> for redb::StorageError {
    fn from(error: DecryptError) -> Self {
        Self::Corrupted(error.to_string())
    }
}

fn nonce(count: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&count.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Returns true if the file's values are encrypted.
pub(crate) fn is_sealed(database: &Database) -> Result<bool, redb::Error> {
    read(database).map(|salts| salts.is_some())
}

fn read(database: &Database) -> Result<Option<BTreeMap<u32, Vec<u8>>>, redb::Error> {
    let read = database.begin_read()?;
    let table = match read.open_table(SEAL) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        table => table?,
    };
    let rows = table.iter()?.map(|row| row.map(|(number, value)| (number.value(), value.value().to_vec())));
    Ok(Some(rows.collect::<Result<_, _>>()?))
}

fn write(database: &Database, epoch: u32, salt: &[u8]) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(SEAL)?.insert(epoch, salt)?;
    write.commit()?;
    Ok(())
}
