// The release of this library, which `meshctl sync` and `meshctl doctor` compare with the sidecar's.

export const VERSION = "0.6.0";
