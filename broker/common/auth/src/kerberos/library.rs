//! The system's GSSAPI library (RFC 2744) behind safe types. Each type owns one handle of the library, and frees it when dropped.
//!
//! The library is MIT's: keytabs and caches are named through its extension `gss_acquire_cred_from`, so no variable of the process changes.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

use super::failure::{Cause, Failure};

const FILE: &str = "libgssapi_krb5.so.2";
const PACKAGES: &str = "libgssapi-krb5-2 (Debian, Ubuntu), krb5-libs (Red Hat, Amazon Linux) or krb5 (SUSE)";

/// 1.2.840.113554.1.2.2. Credentials are for this mechanism alone, so that SPNEGO and others are refused.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// 1.2.840.113554.1.2.2.1: `NAME/INSTANCE@REALM`.
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// 1.2.840.113554.1.2.1.4: `SERVICE@HOST`.
const HOST_BASED_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const ERRORS: u32 = 0xffff_0000;
const CONTINUE_NEEDED: u32 = 1;
const FLAG_MUTUAL: u32 = 2;
const FLAG_SEQUENCE: u32 = 8;
const FLAG_INTEGRITY: u32 = 32;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

/// A pointer to something of the library's own; null stands for none.
type Handle = *mut c_void;

/// `gss_buffer_desc` over our bytes.
#[repr(C)]
struct Input<'a> {
    length: usize,
    value: *const u8,
    bytes: PhantomData<&'a [u8]>,
}

/// `gss_buffer_desc` that the library fills.
#[repr(C)]
struct Output {
    length: usize,
    value: *mut u8,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *const Oid,
}

#[repr(C)]
struct StoreEntry {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    elements: *const StoreEntry,
}

/// The first fields of `gss_krb5_lucid_context_v1_t`.
#[repr(C)]
struct LucidHead {
    _version: u32,
    _initiate: u32,
    endtime: u32,
}

/// Declares the table of functions, and how it is filled.
macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Functions {
            // SAFETY: a caller passes what the C declaration of this name asks for.
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: libloading::Library,
        }

        impl Functions {
            fn load() -> Result<Functions, libloading::Error> {
                // SAFETY: the library's initializers ask nothing of the process.
                let library = unsafe { libloading::Library::new(FILE) }?;
                // SAFETY: each type is that of the C declaration, and the table keeps the library loaded.
                $(let $name = *unsafe { library.get(stringify!($name)) }?;)*
                Ok(Functions { $($name,)* _library: library })
            }
        }
    };
}

functions! {
    gss_import_name(*mut u32, *const Input<'_>, *const Oid, *mut Handle) -> u32;
    gss_display_name(*mut u32, Handle, *mut Output, *mut *const Oid) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_acquire_cred_from(*mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut *mut OidSet, *mut u32) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_init_sec_context(*mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Input<'_>, *mut *const Oid,
        *mut Output, *mut u32, *mut u32) -> u32;
    gss_accept_sec_context(*mut u32, *mut Handle, Handle, *const Input<'_>, Handle, *mut Handle, *mut *const Oid, *mut Output,
        *mut u32, *mut u32, *mut Handle) -> u32;
    gss_inquire_context(*mut u32, Handle, *mut Handle, *mut Handle, *mut u32, *mut *const Oid, *mut u32, *mut c_int, *mut c_int) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Output) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const Input<'_>, *mut c_int, *mut Output) -> u32;
    gss_unwrap(*mut u32, Handle, *const Input<'_>, *mut Output, *mut c_int, *mut u32) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Output) -> u32;
    gss_release_buffer(*mut u32, *mut Output) -> u32;
    gss_krb5_export_lucid_sec_context(*mut u32, *mut Handle, u32, *mut *mut LucidHead) -> u32;
    gss_krb5_free_lucid_sec_context(*mut u32, *mut LucidHead) -> u32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_free_context(Handle);
    krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_cc_destroy(Handle, Handle) -> i32;
}

/// The loaded library. It stays until the process ends.
#[derive(Clone, Copy)]
pub(super) struct Library(&'static Functions);

/// The name of a client or of a service.
pub(super) struct Name(Library, Handle);

/// The keys of a service, or the tickets of a client.
pub(super) struct Credential(Library, Handle);

/// The state of one login.
pub(super) struct Context(Library, Handle);

// SAFETY: no handle is bound to a thread.
unsafe impl Send for Name {}
// SAFETY: as above.
unsafe impl Send for Credential {}
// SAFETY: as above.
unsafe impl Send for Context {}
// SAFETY: the library only reads a name.
unsafe impl Sync for Name {}
// SAFETY: the library locks a credential while it uses it.
unsafe impl Sync for Credential {}
// SAFETY: each call with a context takes `&mut self`.
unsafe impl Sync for Context {}

/// What a credential is for, with the values of `gss_cred_usage_t`.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Initiate = 1,
    Accept = 2,
}

/// Lets the process end before the library's destructors run. They destroy its locks, and a thread that is still logging in would abort.
fn skip_destructors() {
    // SAFETY: these are the declarations of glibc, and `_exit` takes any status.
    unsafe extern "C" {
        fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
        safe fn _exit(status: c_int) -> !;
    }
    extern "C" fn end(status: c_int, _: *mut c_void) {
        _exit(status)
    }
    // SAFETY: the handler is part of the program, and does not read its argument.
    unsafe { on_exit(end, null_mut()) };
}

impl Library {
    pub(super) fn load() -> Result<Library, Failure> {
        static LOADED: OnceLock<Result<Functions, String>> = OnceLock::new();
        let explain = |error: libloading::Error| {
            let why = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            format!("GSSAPI needs the library of MIT Kerberos: install the package {PACKAGES} ({why})")
        };
        let loaded = LOADED.get_or_init(|| Functions::load().inspect(|_| skip_destructors()).map_err(explain));
        loaded.as_ref().map(Library).map_err(|why| Failure::new(Cause::Other, why))
    }

    /// A principal. Without a realm it has the default one.
    pub(super) fn principal(self, text: &str) -> Result<Name, Failure> {
        self.name(text, PRINCIPAL_NAME)
    }

    /// A service on a host. `krb5.conf` says whether the host's name is looked up, and which realm it has.
    pub(super) fn service(self, service: &str, host: &str) -> Result<Name, Failure> {
        self.name(&format!("{service}@{host}"), HOST_BASED_NAME)
    }

    fn name(self, text: &str, kind: &'static [u8]) -> Result<Name, Failure> {
        let mut name = Name(self, null_mut());
        // SAFETY: all pointers are valid during the call, which copies the text.
        self.call(|minor| unsafe { (self.0.gss_import_name)(minor, &Input::of(text.as_bytes()), &Oid::of(kind), &mut name.1) })?;
        Ok(name)
    }

    /// `store` says where keys and tickets are. Without a name, a service has all keys of its keytab and a client is the cache's owner.
    pub(super) fn credential(self, name: Option<&Name>, usage: Usage, store: &[(&CStr, &str)]) -> Result<Credential, Failure> {
        let values: Vec<CString> = store.iter().map(|(_, value)| c_text(value)).collect::<Result<_, _>>()?;
        let entry = |((key, _), value): (&(&CStr, &str), &CString)| StoreEntry { key: key.as_ptr(), value: value.as_ptr() };
        let entries: Vec<StoreEntry> = store.iter().zip(&values).map(entry).collect();
        let store = Store { count: entries.len() as u32, elements: entries.as_ptr() };
        let store = if entries.is_empty() { null() } else { &raw const store };
        let kerberos = Oid::of(KERBEROS);
        let mechanisms = OidSet { count: 1, elements: &kerberos };
        let name = name.map_or(null_mut(), |name| name.1);
        let mut credential = Credential(self, null_mut());
        // SAFETY: all that the pointers lead to outlives the call, which copies what it keeps. The null ones are optional.
        self.call(|minor| unsafe {
            (self.0.gss_acquire_cred_from)(minor, name, 0, &mechanisms, usage as c_int, store, &mut credential.1, null_mut(), null_mut())
        })?;
        Ok(credential)
    }

    /// A login that has not begun.
    pub(super) fn context(self) -> Context {
        Context(self, null_mut())
    }

    /// `default_realm` of `krb5.conf`.
    pub(super) fn default_realm(self) -> Option<String> {
        self.with_kerberos(|kerberos| {
            let mut realm = null_mut();
            // SAFETY: the context is live. After a success, `realm` is a C string until it is freed here.
            unsafe {
                ((self.0.krb5_get_default_realm)(kerberos, &mut realm) == 0).then(|| {
                    let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
                    (self.0.krb5_free_default_realm)(kerberos, realm);
                    text
                })
            }
        })?
    }

    /// Removes a ticket cache, if there is one of this name.
    pub(super) fn destroy_cache(self, name: &str) {
        let Ok(name) = c_text(name) else { return };
        self.with_kerberos(|kerberos| {
            let mut cache = null_mut();
            // SAFETY: the context is live and the name is a C string. The second call frees the handle that the first one has made.
            unsafe {
                if (self.0.krb5_cc_resolve)(kerberos, name.as_ptr(), &mut cache) == 0 {
                    (self.0.krb5_cc_destroy)(kerberos, cache);
                }
            }
        });
    }

    /// Lends a `krb5_context`. `None` if `krb5.conf` cannot be read.
    fn with_kerberos<T>(self, work: impl FnOnce(Handle) -> T) -> Option<T> {
        let mut kerberos = null_mut();
        // SAFETY: the pointer is valid during the call.
        if unsafe { (self.0.krb5_init_context)(&mut kerberos) } != 0 {
            return None;
        }
        let outcome = work(kerberos);
        // SAFETY: the context was made above, and is not used again.
        unsafe { (self.0.krb5_free_context)(kerberos) };
        Some(outcome)
    }

    /// Makes a call, which gets the place for its minor status. True if it is complete, false if it needs another message.
    fn call(self, call: impl FnOnce(*mut u32) -> u32) -> Result<bool, Failure> {
        let mut minor = 0;
        match call(&mut minor) {
            // The other bits below the errors are about sequence numbers. Java ignores them too, and each side signs only one message.
            major if major & ERRORS == 0 => Ok(major & CONTINUE_NEEDED == 0),
            major => {
                // The library keeps the details for this thread, until its next failure.
                let detail = (minor != 0).then(|| self.status(minor, MINOR_STATUS));
                // A mechanism's minor status of 0 gets another number, and shows only in its text.
                Err(match detail.filter(|text| text != "Success") {
                    Some(detail) => Failure::new(Cause::of_status(major, minor), detail),
                    None => Failure::new(Cause::of_status(major, 0), self.status(major, MAJOR_STATUS)),
                })
            }
        }
    }

    /// The same for a call that fills a buffer, whose bytes are returned too.
    fn call_for_bytes(self, call: impl FnOnce(*mut u32, *mut Output) -> u32) -> Result<(bool, Vec<u8>), Failure> {
        let mut output = Output::empty();
        let outcome = self.call(|minor| call(minor, &mut output));
        let bytes = self.take(output);
        Ok((outcome?, bytes))
    }

    fn status(self, code: u32, kind: c_int) -> String {
        let mut output = Output::empty();
        // SAFETY: all pointers are valid during the call. A null mechanism is the default one.
        unsafe { (self.0.gss_display_status)(&mut 0, code, kind, null(), &mut 0, &mut output) };
        let text = String::from_utf8_lossy(&self.take(output)).trim_end_matches('\0').to_owned();
        if text.is_empty() { format!("GSSAPI status {code}") } else { text }
    }

    /// Copies a buffer and frees it.
    fn take(self, mut output: Output) -> Vec<u8> {
        if output.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated and filled so many bytes.
        let bytes = unsafe { std::slice::from_raw_parts(output.value, output.length) }.to_vec();
        // SAFETY: the buffer is the library's, and is not used again.
        unsafe { (self.0.gss_release_buffer)(&mut 0, &mut output) };
        bytes
    }
}

impl Name {
    fn text(&self) -> Result<String, Failure> {
        let Name(library, name) = *self;
        // SAFETY: the name is live, and the type of the name is optional.
        let (_, bytes) = library.call_for_bytes(|minor, text| unsafe { (library.0.gss_display_name)(minor, name, text, null_mut()) })?;
        String::from_utf8(bytes).map_err(|_| Failure::new(Cause::Other, "a principal's name is not UTF-8"))
    }
}

impl Context {
    /// The client's next step; the first one has no input. Returns whether the service has proved itself, and the message for it.
    pub(super) fn initiate(&mut self, credential: &Credential, service: &Name, input: &[u8]) -> Result<(bool, Vec<u8>), Failure> {
        let Context(library, context) = self;
        let initiate = library.0.gss_init_sec_context;
        let (input, kerberos, none) = (Input::of(input), Oid::of(KERBEROS), null_mut());
        let wanted = FLAG_MUTUAL | FLAG_SEQUENCE | FLAG_INTEGRITY;
        let mut flags = 0;
        // SAFETY: the handles are live, the context is null or from an earlier step, and the null pointers are optional.
        let (is_complete, output) = library.call_for_bytes(|minor, output| unsafe {
            initiate(
                minor,
                credential.1,
                context,
                service.1,
                &kerberos,
                wanted,
                0,
                none,
                &input,
                null_mut(),
                output,
                &mut flags,
                null_mut(),
            )
        })?;
        Ok((is_complete && flags & FLAG_MUTUAL != 0, output))
    }

    /// Checks a client's ticket and notes it in the replay cache. Returns whether that was all, and the message for the client.
    pub(super) fn accept(&mut self, credential: &Credential, input: &[u8]) -> Result<(bool, Vec<u8>), Failure> {
        let Context(library, context) = self;
        let accept = library.0.gss_accept_sec_context;
        let input = Input::of(input);
        // SAFETY: the credential is live, the context is null or from an earlier step, and the null pointers are optional.
        library.call_for_bytes(|minor, output| unsafe {
            accept(minor, context, credential.1, &input, null_mut(), null_mut(), null_mut(), output, null_mut(), null_mut(), null_mut())
        })
    }

    /// The principals of the client and of the service.
    pub(super) fn principals(&mut self) -> Result<(String, String), Failure> {
        let Context(library, context) = *self;
        let inquire = library.0.gss_inquire_context;
        let mut client = Name(library, null_mut());
        let mut service = Name(library, null_mut());
        // SAFETY: the library refuses a null context, and the null pointers are optional.
        library.call(|minor| unsafe {
            inquire(minor, context, &mut client.1, &mut service.1, null_mut(), null_mut(), null_mut(), null_mut(), null_mut())
        })?;
        Ok((client.text()?, service.text()?))
    }

    /// The end of the client's ticket, in seconds since 1970. `gss_inquire_context` would add the tolerance for clocks.
    pub(super) fn into_end(mut self) -> Option<u32> {
        let Context(library, context) = &mut self;
        let mut lucid = null_mut();
        // SAFETY: the context is live. After a success the library has freed it, and has set its handle to null.
        library.call(|minor| unsafe { (library.0.gss_krb5_export_lucid_sec_context)(minor, context, 1, &mut lucid) }).ok()?;
        // SAFETY: after a success this is the library's structure of version 1.
        let end = unsafe { lucid.as_ref() }?.endtime;
        // SAFETY: the structure is the library's, and is not used again.
        unsafe { (library.0.gss_krb5_free_lucid_sec_context)(&mut 0, lucid) };
        Some(end)
    }

    /// Signs a message with the key of this login.
    pub(super) fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, Failure> {
        let Context(library, context) = *self;
        let message = Input::of(message);
        // SAFETY: the library refuses a null context, and the null pointer is optional.
        let call = |minor, output| unsafe { (library.0.gss_wrap)(minor, context, 0, 0, &message, null_mut(), output) };
        library.call_for_bytes(call).map(|(_, signed)| signed)
    }

    /// The message that the other side has signed.
    pub(super) fn verify(&mut self, signed: &[u8]) -> Result<Vec<u8>, Failure> {
        let Context(library, context) = *self;
        // The library may rearrange its input in place.
        let mut copy = signed.to_vec();
        let signed = Input { length: copy.len(), value: copy.as_mut_ptr(), bytes: PhantomData };
        // SAFETY: the library refuses a null context, the copy outlives the call, and the null pointers are optional.
        let call = |minor, output| unsafe { (library.0.gss_unwrap)(minor, context, &signed, output, null_mut(), null_mut()) };
        library.call_for_bytes(call).map(|(_, message)| message)
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the handle is null or live, and is not used again.
        unsafe { (self.0.0.gss_release_name)(&mut 0, &mut self.1) };
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the handle is null or live, and is not used again.
        unsafe { (self.0.0.gss_release_cred)(&mut 0, &mut self.1) };
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the handle is null or live, and is not used again. No last message is asked for.
        unsafe { (self.0.0.gss_delete_sec_context)(&mut 0, &mut self.1, null_mut()) };
    }
}

impl Input<'_> {
    fn of(bytes: &[u8]) -> Input<'_> {
        Input { length: bytes.len(), value: bytes.as_ptr(), bytes: PhantomData }
    }
}

impl Output {
    fn empty() -> Output {
        Output { length: 0, value: null_mut() }
    }
}

impl Oid {
    fn of(bytes: &'static [u8]) -> Oid {
        Oid { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

fn c_text(text: &str) -> Result<CString, Failure> {
    CString::new(text).map_err(|_| Failure::new(Cause::Other, format!("{text:?} has a NUL character")))
}
