//! One login to a service, in which the client and the service prove their identities to each other.

use std::ptr::null_mut;
use std::sync::Arc;
use std::time::Duration;

use crate::library::{Buffer, HOST_BASED_NAME, Handle, KERBEROS, Owned};
use crate::{Credential, Error};

const COMPLETE: u32 = 0;
const MUTUAL: u32 = 2;
const SEQUENCE: u32 = 8;
const INTEGRITY: u32 = 32;

pub struct Context {
    credential: Arc<Credential>,
    target: Owned,
    handle: Handle,
    flags: u32,
    seconds: u32,
}

// SAFETY: The library's objects are not tied to a thread, and each call needs exclusive access.
unsafe impl Send for Context {}

impl Context {
    /// Starts a login to `SERVICE@HOST`, and returns the first message. This may block on a name lookup, and on the
    /// KDC if the credential has no ticket for the service yet.
    ///
    /// # Errors
    /// Fails if there is no valid ticket for the service.
    pub fn start(credential: Arc<Credential>, target: &str) -> Result<(Self, Vec<u8>), Error> {
        let target = credential.library.import_name(target, &HOST_BASED_NAME)?;
        let mut context = Self { credential, target, handle: null_mut(), flags: 0, seconds: 0 };
        let (_, message) = context.step(&[])?;
        Ok((context, message))
    }

    /// Returns the time for which the service's ticket was still valid at the last step.
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Checks the response to the first message.
    ///
    /// # Errors
    /// Fails unless the response proves that the service has its key.
    pub fn finish(&mut self, response: &[u8]) -> Result<(), Error> {
        match self.step(response)? {
            (COMPLETE, _) if self.flags & MUTUAL != 0 => Ok(()),
            _ => Err(Error::other("the mutual authentication is incomplete")),
        }
    }

    /// Signs a message without encrypting it.
    ///
    /// # Errors
    /// Fails if the login is not finished.
    pub fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let (library, input) = (self.credential.library, Buffer::of(message));
        // SAFETY: The message outlives the call, and the library fills the buffer.
        let signed = unsafe {
            library.call(|minor, output| {
                (library.gss_wrap)(minor, self.handle, 0, 0, &input, null_mut(), output)
            })
        };
        Ok(signed?.1)
    }

    /// Returns the content of a message that the service has signed.
    ///
    /// # Errors
    /// Fails if the signature is wrong.
    pub fn verify(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        // Some versions of the library rearrange the message in place.
        let mut copy = message.to_vec();
        let (library, input) = (self.credential.library, Buffer::of_mut(&mut copy));
        // SAFETY: The copy outlives the call, and the library fills the buffer.
        let content = unsafe {
            library.call(|minor, output| {
                (library.gss_unwrap)(minor, self.handle, &input, output, null_mut(), null_mut())
            })
        };
        Ok(content?.1)
    }

    fn step(&mut self, message: &[u8]) -> Result<(u32, Vec<u8>), Error> {
        let (library, input) = (self.credential.library, Buffer::of(message));
        // SAFETY: The handles and the message outlive the call, and the library fills the buffer. The channel
        // bindings and the output for the mechanism may be null.
        unsafe {
            library.call(|minor, output| {
                (library.gss_init_sec_context)(
                    minor,
                    self.credential.owned.handle,
                    &mut self.handle,
                    self.target.handle,
                    &KERBEROS,
                    MUTUAL | SEQUENCE | INTEGRITY,
                    0,
                    null_mut(),
                    &input,
                    null_mut(),
                    output,
                    &mut self.flags,
                    &mut self.seconds,
                )
            })
        }
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle came from the library and is released only here.
            unsafe { (self.credential.library.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}
