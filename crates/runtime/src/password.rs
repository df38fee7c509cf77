//! Keeps the password of a URL out of messages.

/// Returns `url` with its password replaced by `***`.
///
/// Errors often report a URL that cannot be parsed, so the URL may be invalid or lack its scheme.
/// The password is the text from the first colon after the scheme to the last `@`.
pub fn hide_password(url: &str) -> String {
    let Some((before, host)) = url.rsplit_once('@') else { return url.to_owned() };
    let colon = before.find(':').filter(|at| before[*at..].starts_with("://"));
    let (scheme, credentials) = before.split_at(colon.map_or(0, |at| at + "://".len()));
    match credentials.split_once(':') {
        Some((user, _)) => format!("{scheme}{user}:***@{host}"),
        None => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_password_is_hidden() {
        for (url, expected) in [
            ("https://ann:secret@host:9009/a", "https://ann:***@host:9009/a"),
            ("ann:secret@host:9009", "ann:***@host:9009"),
            ("htps://ann:12/#@a://b@host", "htps://ann:***@host"),
            ("ann:a://b@host", "ann:***@host"),
            ("http://host:9009", "http://host:9009"),
            ("az://container@account/a", "az://container@account/a"),
        ] {
            assert_eq!(hide_password(url), expected);
        }
    }
}
