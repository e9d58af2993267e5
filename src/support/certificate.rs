//! Advice for a server's certificate that rustls has refused. Its errors often have only a name, and the drivers keep only their text.

/// Whether the server has answered, but with a certificate that we do not accept.
pub(crate) fn is_refused(error: &str) -> bool {
    error.contains("invalid peer certificate")
}

/// Returns advice if `error` is about the server's certificate. `ca_setting` is where the user names the CA.
pub(crate) fn advice(error: &str, ca_setting: &str) -> Option<String> {
    let has = |part| error.contains(part);
    if !is_refused(error) {
        return None;
    }
    Some(if has("CaUsedAsEndEntity") {
        format!(
            "The server's certificate is that of a CA, as from a plain `openssl req -x509`. Create it again with `-addext \
             basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST`, or have a CA sign one. Then give the server the new \
             certificate, and update {ca_setting}"
        )
    } else if has("UnknownIssuer") || has("BadSignature") {
        format!(
            "In {ca_setting}, you must have the CA that signed the server's certificate. The server's own certificate is not enough"
        )
    } else if has("not valid for name") {
        "Connect to a name that the certificate has, or add this name to its subjectAltName".to_owned()
    } else if has("expired") || has("not valid yet") {
        "Renew the server's certificate, or correct the clock of this machine".to_owned()
    } else {
        "Give the server another certificate".to_owned()
    })
}
