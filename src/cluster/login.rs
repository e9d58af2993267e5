//! Reads and writes a user's OIDC tokens in a kubeconfig, which kubectl and other processes share. All functions here block.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde_json::Value;

/// The ID token and the refresh token.
pub(super) type Tokens = [Option<String>; 2];
pub(super) const TOKENS: [&str; 2] = ["id-token", "refresh-token"];

/// While this exists, no other Leasewarden process spends the same refresh token.
pub(super) struct Login {
    file: PathBuf,
    user: String,
    _lock: Option<File>,
}

impl Login {
    pub(super) fn lock(file: &str, user: String) -> io::Result<Self> {
        let file = fs::canonicalize(file)?;
        // Lock the folder, because saving replaces the file. If the system cannot lock a folder, go on without the lock.
        let folder = file.parent().and_then(|folder| File::open(folder).ok());
        Ok(Self {
            file,
            user,
            _lock: folder.filter(|folder| folder.lock().is_ok()),
        })
    }

    pub(super) fn tokens(&self) -> io::Result<Tokens> {
        let mut documents = self.read()?;
        let settings = self.settings(&mut documents)?;
        Ok(TOKENS.map(|name| {
            settings[name]
                .as_str()
                .filter(|token| !token.is_empty())
                .map(str::to_owned)
        }))
    }

    /// Like kubectl, this writes the whole file again, without its comments.
    pub(super) fn save(&self, tokens: Tokens) -> io::Result<()> {
        let mut documents = self.read()?;
        let settings = self.settings(&mut documents)?;
        for (name, token) in TOKENS.into_iter().zip(tokens) {
            settings[name] = token.into();
        }
        let texts: Result<Vec<_>, _> = documents.iter().map(serde_saphyr::to_string).collect();
        let text = texts.map_err(io::Error::other)?.join("---\n");
        let new = self.file.with_extension(uuid::Uuid::new_v4().to_string());
        let replaced = replace(&self.file, &new, &text);
        let _ = fs::remove_file(new);
        replaced
    }

    fn read(&self) -> io::Result<Vec<Value>> {
        // Discard the parser's error, because it may quote a secret.
        documents(&fs::read(&self.file)?).or(Err(io::Error::other("it is not valid YAML")))
    }

    fn settings<'a>(&self, documents: &'a mut [Value]) -> io::Result<&'a mut Value> {
        documents
            .iter_mut()
            .filter_map(|document| document.get_mut("users")?.as_array_mut())
            .flatten()
            .find(|user| user["name"] == self.user)
            .and_then(|user| user.pointer_mut("/user/auth-provider/config"))
            .filter(|settings| settings.is_object())
            .ok_or_else(|| io::Error::other("it no longer has this user"))
    }
}

/// Parses a kubeconfig. This also reads UTF-16, which PowerShell writes.
pub(super) fn documents(mut bytes: &[u8]) -> Result<Vec<Value>, Box<serde_saphyr::Error>> {
    let options = serde_saphyr::options! { duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins };
    serde_saphyr::read_with_options(&mut bytes, options)
        .map(|document| document.map_err(Box::new))
        .collect()
}

/// Writes `new` and renames it, so that neither a full disk nor an exit destroys `file`.
fn replace(file: &Path, new: &Path, text: &str) -> io::Result<()> {
    // Open the file for writing first, so that a read-only file is not replaced.
    let old = File::options().append(true).open(file)?.metadata()?;
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut output = options.write(true).create_new(true).open(new)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(&output, Some(old.uid()), Some(old.gid()))?;
    }
    output.set_permissions(old.permissions())?;
    output.write_all(text.as_bytes())?;
    output.sync_all()?;
    // A file that is mounted into a container can only be overwritten.
    fs::rename(new, file).or_else(|_| fs::write(file, text))
}
