//! Declares the parts of Apple's SDK that our dependencies use and Zig lacks. The SDK itself may be used only on a Mac.

use std::fs;
use std::path::Path;

use crate::tree::with_folder;

/// Each framework with its symbols. One that is missing here fails the link: add it if Apple documents it in that framework.
const FRAMEWORKS: [(&str, &str); 4] = [
    (
        "CoreFoundation",
        "CFArrayCreate CFArrayGetCount CFArrayGetValueAtIndex CFDataGetBytePtr CFDataGetBytes CFDataGetLength CFDataGetTypeID
         CFDictionaryGetValueIfPresent CFEqual CFGetTypeID CFNumberGetValue CFRelease CFRetain CFStringCreateWithBytesNoCopy
         CFStringGetBytes CFStringGetCStringPtr CFStringGetLength kCFAllocatorDefault kCFAllocatorNull kCFTypeArrayCallBacks",
    ),
    (
        "IOKit",
        "IOIteratorNext IOObjectRelease IORegistryEntryCreateCFProperty IORegistryEntryGetName IOServiceGetMatchingServices
         IOServiceMatching kIOMasterPortDefault",
    ),
    (
        "Security",
        "SecCertificateCopyData SecCopyErrorMessageString SecTrustSettingsCopyCertificates SecTrustSettingsCopyTrustSettings",
    ),
    ("SystemConfiguration", "SCDynamicStoreCopyComputerName"),
];

/// The allocator seeds itself with this function of the system's C library.
const HEADERS: [(&str, &str); 2] = [
    ("CommonCrypto/CommonCryptoError.h", "enum { kCCSuccess = 0 };\n"),
    ("CommonCrypto/CommonRandom.h", "int CCRandomGenerateBytes(void *bytes, unsigned long count);\n"),
];

/// Writes the headers, and a list of exports in the linker's text format for each framework.
pub(super) fn write_declarations(folder: &Path) -> anyhow::Result<()> {
    for (name, symbols) in FRAMEWORKS {
        let symbols: Vec<_> = symbols.split_whitespace().map(|symbol| format!("_{symbol}")).collect();
        let exports = format!(
            "--- !tapi-tbd\ntbd-version: 4\ntargets: [ arm64-macos ]\n\
             install-name: '/System/Library/Frameworks/{name}.framework/Versions/A/{name}'\n\
             exports:\n  - targets: [ arm64-macos ]\n    symbols: [ {} ]\n...\n",
            symbols.join(", ")
        );
        fs::write(with_folder(folder.join(format!("{name}.framework/{name}.tbd")))?, exports)?;
    }
    HEADERS.iter().try_for_each(|(path, text)| Ok(fs::write(with_folder(folder.join(path))?, text)?))
}
