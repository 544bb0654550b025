//! Gets a principal's tickets into a private cache in memory.

use std::ffi::{CStr, CString, c_int};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::library::{Handle, KERBEROS, Library, OidSet, Owned, PRINCIPAL_NAME, Store};
use crate::{Error, ErrorKind};

const INITIATE: c_int = 1;
const CACHE: &CStr = c"ccache";
const KEYTAB: &CStr = c"client_keytab";
/// An empty keytab, which keeps the library from falling back to the machine's own.
const NO_KEYTAB: (&CStr, &CStr) = (KEYTAB, c"MEMORY:lockstep-empty");

/// The origin of a principal's first ticket. A file is given by its path.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    Keytab(&'a str),
    CacheFile(&'a str),
    /// The cache that `KRB5CCNAME` or `krb5.conf` names.
    DefaultCache,
}

/// The tickets of one principal. They are never renewed, and their source is not read again.
pub struct Credential {
    pub(crate) library: &'static Library,
    pub(crate) owned: Owned,
    _cache: MemoryCache,
}

// SAFETY: The library's objects are not tied to a thread.
unsafe impl Send for Credential {}
// SAFETY: The library locks a credential while it uses it, and the cache's own handles are used only by `drop`.
unsafe impl Sync for Credential {}

impl Credential {
    /// Gets a ticket-granting ticket. With a keytab, this blocks until a KDC responds or the library gives up.
    ///
    /// # Errors
    /// Fails if the library is missing, or if the source yields no valid ticket for the principal.
    pub fn acquire(source: Source<'_>, principal: Option<&str>) -> Result<Self, Error> {
        let library = Library::get()?;
        let cache = MemoryCache::new(library)?;
        let private = (CACHE, cache.name.as_c_str());
        match source {
            Source::Keytab(path) => {
                let keytab = c_text(format!("FILE:{path}"))?;
                acquire_from(library, principal, &[private, (KEYTAB, keytab.as_c_str())])?;
            }
            Source::CacheFile(path) => {
                let file = c_text(format!("FILE:{path}"))?;
                cache.fill(&acquire_from(library, principal, &[(CACHE, file.as_c_str()), NO_KEYTAB])?)?;
            }
            Source::DefaultCache => cache.fill(&acquire_from(library, principal, &[NO_KEYTAB])?)?,
        }
        let owned = acquire_from(library, None, &[private, NO_KEYTAB])?;
        Ok(Self { library, owned, _cache: cache })
    }
}

fn c_text(text: String) -> Result<CString, Error> {
    CString::new(text).map_err(|_| Error::other("a path contains a NUL character"))
}

fn acquire_from(
    library: &Library,
    principal: Option<&str>,
    entries: &[(&CStr, &CStr)],
) -> Result<Owned, Error> {
    let imported = principal.map(|text| library.import_name(text, &PRINCIPAL_NAME)).transpose()?;
    let name = imported.as_ref().map_or(null_mut(), |name| name.handle);
    let elements: Vec<_> = entries.iter().map(|(key, value)| [key.as_ptr(), value.as_ptr()]).collect();
    let store = Store { count: elements.len() as u32, elements: elements.as_ptr() };
    let mechanisms = OidSet { count: 1, elements: &KERBEROS };
    let (mut credential, mut seconds) = (Owned::empty(library.gss_release_cred), 0);
    let (acquire, handle) = (library.gss_acquire_cred_from, &raw mut credential.handle);
    // SAFETY: Every input outlives the call. The name and the omitted output may be null.
    unsafe {
        library.call(|minor, _| {
            acquire(minor, name, 0, &mechanisms, INITIATE, &store, handle, null_mut(), &mut seconds)
        })
    }?;
    if seconds == 0 {
        return Err(Error { kind: ErrorKind::NoTicket, message: "the ticket has expired".to_owned() });
    }
    Ok(credential)
}

/// A ticket cache with a unique name. The library keeps such a cache until it is destroyed explicitly.
struct MemoryCache {
    library: &'static Library,
    name: CString,
    context: Handle,
    handle: Handle,
}

impl MemoryCache {
    fn new(library: &'static Library) -> Result<Self, Error> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = c_text(format!("MEMORY:lockstep-{}", NEXT.fetch_add(1, Ordering::Relaxed)))?;
        let mut cache = Self { library, name, context: null_mut(), handle: null_mut() };
        // SAFETY: The pointers are valid, and the context is used only if it was created.
        let code = unsafe {
            match (library.krb5_init_context)(&mut cache.context) {
                0 => (library.krb5_cc_resolve)(cache.context, cache.name.as_ptr(), &mut cache.handle),
                code => code,
            }
        };
        match code {
            0 => Ok(cache),
            _ => Err(Error::other(format!(
                "Kerberos cannot start (error {code}); check the syntax of krb5.conf, and that the files and folders \
                 that it includes exist"
            ))),
        }
    }

    fn fill(&self, credential: &Owned) -> Result<(), Error> {
        let element = [CACHE.as_ptr(), self.name.as_ptr()];
        let (store, copy) = (Store { count: 1, elements: &element }, self.library.gss_store_cred_into);
        // SAFETY: Every input outlives the call. The mechanism and both outputs may be null.
        unsafe {
            self.library.call(|minor, _| {
                copy(minor, credential.handle, INITIATE, null(), 1, 0, &store, null_mut(), null_mut())
            })
        }?;
        Ok(())
    }
}

impl Drop for MemoryCache {
    fn drop(&mut self) {
        // SAFETY: Both handles came from the library and are released only here. A null context is ignored.
        unsafe {
            if !self.handle.is_null() {
                (self.library.krb5_cc_destroy)(self.context, self.handle);
            }
            (self.library.krb5_free_context)(self.context);
        }
    }
}
