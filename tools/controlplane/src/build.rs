//! Builds programs from Go modules into the cache. Each is built under another name, and renamed when it is complete. So an
//! interrupted build leaves no broken program, and keeps those that were finished.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::cache::{self, BuildLock};
use crate::process::tail;
use crate::progress::{Progress, say};
use crate::versions::{Family, Kubernetes, Program};

/// Why a program could not be built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no folder for the built programs.
    #[error("there is no home folder for the built programs. Set {}=DIR", cache::VARIABLE)]
    NoCache,
    /// Programs must be built, but Go is not installed.
    #[error(
        "{missing} must be built once, but there is no `go` on PATH. Do one of these:\n  \
         - install micromamba (https://mamba.readthedocs.io), which gets the default version in seconds\n  \
         - install Go 1.27 or newer (https://go.dev/dl); the first build takes about 13 minutes on two cores\n  \
         - KUBEBUILDER_ASSETS=DIR, a folder that holds etcd, kube-apiserver and kubectl \
         (kube-controller-manager too, if owner references and deletion of namespaces matter)\n  \
         - TEST_ASSET_ETCD, TEST_ASSET_KUBE_APISERVER, TEST_ASSET_KUBECTL, TEST_ASSET_KUBE_CONTROLLER_MANAGER=FILE, \
         one by one\n  \
         - {cache}=DIR, a cache that was built on another machine of the same kind (now: {folder})",
        cache = cache::VARIABLE, folder = folder.display()
    )]
    NoGo {
        /// The program that is not in the cache.
        missing: &'static str,
        /// The folder of the cache for these programs.
        folder: PathBuf,
    },
    /// A program that is no part of a control plane must be built, but Go is not installed.
    #[error(
        "{program} must be built once, but there is no `go` on PATH. Do one of these:\n  \
         - install Go 1.27 or newer (https://go.dev/dl); the first build takes a minute or two\n  \
         - {variable}=FILE\n  \
         - {cache}=DIR, a cache that was built on another machine of the same kind (now: {folder})",
        variable = crate::assets::variable_of(program),
        cache = cache::VARIABLE, folder = folder.display()
    )]
    NoGoForOne {
        /// The program.
        program: &'static str,
        /// The folder of the cache for this program.
        folder: PathBuf,
    },
    /// The build failed.
    #[error("building {program} failed ({status}); the whole output is in {}\n{tail}", log.display())]
    Failed {
        /// The program.
        program: &'static str,
        /// The exit status of `go build`.
        status: ExitStatus,
        /// Its output.
        log: PathBuf,
        /// The last lines of the output.
        tail: String,
    },
    /// The cache could not be read or written.
    #[error("cannot build into {}", folder.display())]
    Io {
        /// The cache's folder.
        folder: PathBuf,
        /// The error of the file system.
        #[source]
        source: io::Error,
    },
}

/// Returns the path of a program in the cache, and builds it if it is missing. Before a build, it prints `advice`. Blocks,
/// possibly for many minutes.
pub(crate) fn ensure(
    kubernetes: &Kubernetes,
    program: &'static Program,
    advice: Option<&str>,
) -> Result<PathBuf, Error> {
    let folder = cache::folder(kubernetes, program.family).ok_or(Error::NoCache)?;
    let io = |source| Error::Io {
        folder: folder.clone(),
        source,
    };
    let Program { name, minutes, .. } = *program;
    let file = folder.join(name);
    // Take no lock if there is nothing to build. So a read-only cache works too.
    if file.exists() {
        return Ok(file);
    }
    if !go_is_there() {
        return Err(match program.family {
            Family::Apart(_) => Error::NoGoForOne {
                program: name,
                folder,
            },
            Family::Etcd | Family::Kubernetes => Error::NoGo {
                missing: name,
                folder,
            },
        });
    }
    let _lock = BuildLock::take(&folder, |pid| {
        say(&format!("waiting for another build (pid {pid})"));
    })
    .map_err(io)?;
    remove_leftovers(&folder).map_err(io)?;
    // Look again, because the other build may have built it.
    if !file.exists() {
        say(&format!(
            "{name} must be built from source, once for this machine. That takes about {minutes} min on two idle cores"
        ));
        if let Some(advice) = advice {
            say(advice);
        }
        let text = match program.family {
            Family::Apart(_) => format!("building {name}"),
            Family::Etcd | Family::Kubernetes => {
                format!("building {name} for Kubernetes {}", kubernetes.minor)
            }
        };
        build(kubernetes, program, &folder, Progress::new(text))?;
    }
    Ok(file)
}

/// Deletes what interrupted builds have left. Only the holder of the lock may call this.
fn remove_leftovers(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(".partial") {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn go_is_there() -> bool {
    Command::new("go")
        .arg("version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok()
}

fn build(
    kubernetes: &Kubernetes,
    program: &'static Program,
    folder: &Path,
    mut progress: Progress,
) -> Result<(), Error> {
    let io = |source| Error::Io {
        folder: folder.to_owned(),
        source,
    };
    let module = kubernetes.module(program.family);
    let source = folder.join("modules").join(module.name);
    std::fs::create_dir_all(&source).map_err(io)?;
    std::fs::write(source.join("go.mod"), module.go_mod).map_err(io)?;
    std::fs::write(source.join("go.sum"), module.go_sum).map_err(io)?;
    for (name, code) in module.sources {
        std::fs::write(source.join(name), code).map_err(io)?;
    }

    // If a builder was killed, its compiler may still write to the old name. So the name has the builder's process id.
    let partial = folder.join(format!("{}.{}.partial", program.name, std::process::id()));
    let log = folder.join(format!("{}.log", program.name));
    let output = File::create(&log).map_err(io)?;
    let mut go = Command::new("go")
        .args([
            "build",
            "-mod=readonly",
            "-trimpath",
            "-buildvcs=false",
            // Saves a tenth of the time. The linker would remove this anyway.
            "-gcflags=all=-dwarf=false",
            "-ldflags",
        ])
        .arg(kubernetes.ldflags(program.family))
        .arg("-o")
        .arg(&partial)
        .arg(program.package)
        .current_dir(&source)
        .env("CGO_ENABLED", "0")
        // The compiler spends less time on collecting garbage, as long as it has memory to spare.
        .envs([("GOGC", "600"), ("GOMEMLIMIT", "2GiB")])
        // Somebody's go.work may be in a folder above the cache.
        .env("GOWORK", "off")
        .stdin(Stdio::null())
        .stdout(output.try_clone().map_err(io)?)
        .stderr(output)
        .spawn()
        .map_err(io)?;
    let mut tick = Instant::now();
    let status = loop {
        if let Some(status) = go.try_wait().map_err(io)? {
            break status;
        }
        if tick.elapsed() >= Duration::from_secs(1) {
            tick = Instant::now();
            progress.tick();
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    if !status.success() {
        progress.end("failed");
        let _ = std::fs::remove_file(&partial);
        let tail = tail(&log, 20);
        return Err(Error::Failed {
            program: program.name,
            status,
            log,
            tail,
        });
    }
    // Write the file to disk before it gets its name. Otherwise, a crash could leave an empty file that looks complete.
    File::open(&partial)
        .and_then(|file| file.sync_all())
        .map_err(io)?;
    std::fs::rename(&partial, folder.join(program.name)).map_err(io)?;
    progress.end("done");
    Ok(())
}
