#!/usr/bin/env python3
"""Writes the licences and copyright notices of all third-party code in the binary. It compiles nothing.

    hack/notices.py FOLDER [TARGET]    writes FOLDER/THIRD-PARTY-NOTICES.txt. TARGET is Rust's name of the platform

The texts come from the crates, from Rust's installation and from the distribution, so run it where you build.
"""

import html
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
LGPL = Path("/usr/share/common-licenses/LGPL-2.1")
LICENCE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notice|authors|third.party)(?!.*\.rs$)", re.IGNORECASE)

GLIBC = """\
Licence: LGPL-2.1-or-later
Source: {source}

The binary is statically linked with glibc. You may link it with a modified glibc: install that, and run
hack/static.sh in the source of this version of Leasewarden, which is published with each release.
The binary also has parts of libgcc, under the GCC Runtime Library Exception."""

CERTIFICATES = """\
Licence: MPL-2.0, https://mozilla.org/MPL/2.0/
Source: https://salsa.debian.org/debian/ca-certificates"""


class Component(NamedTuple):
    name: str
    description: str
    texts: dict[str, str]


def run(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8").strip()


def read(file: Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace")


def warn_of_missing(what: str) -> None:
    # This is no error, because `make image` must work on any Linux. hack/dist-check.sh refuses such a release.
    print(f"notices: {what} is missing. To publish the binary, build it with rustup on Debian", file=sys.stderr)


def licence_files(crate: Path) -> dict[str, str]:
    """Includes subfolders, where crates such as aws-lc-sys keep the licences of the code that they bundle."""
    return {
        file.relative_to(crate).as_posix(): read(file)
        for file in crate.rglob("*")
        if file.is_file() and (LICENCE_FILE.match(file.name) or file.parent.name.lower().endswith("licenses"))
    }


def crates(target: str) -> Iterator[Component]:
    options = ["--locked", "--color=never", "--no-default-features", "--features=cli"]
    # `cargo metadata` knows the folders, but it also lists crates that only tests, macros and build scripts use.
    metadata = json.loads(run("cargo", "metadata", *options, "--format-version=1", f"--filter-platform={target}"))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    tree = run("cargo", "tree", *options, "--edges=normal,no-proc-macro", "--prefix=none", f"--target={target}")
    for name, version in sorted(set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))):
        package = packages[name, version]
        if package["id"] in metadata["workspace_members"]:
            continue
        folder = Path(package["manifest_path"]).parent
        texts = licence_files(folder)
        if not texts:
            # Unlike most licences, this one names no copyright holder, so its standard text is enough.
            if "Apache-2.0" not in (package["license"] or "").split(" OR "):
                sys.exit(f"notices: {name} {version} has no licence file. Add its text in hack/notices.py")
            texts["Apache-2.0"] = read(ROOT / "LICENSE").partition("APPENDIX:")[0]
        if name == "libsqlite3-sys":
            texts["SQLite"] = read(folder / "sqlite3/sqlite3.h").partition("*****")[0]
        description = f"Licence: {package['license']}\nSource: https://crates.io/crates/{name}/{version}"
        yield Component(f"{name} {version}", description, texts)


def plain_text(markup: str) -> str:
    lines = html.unescape(re.sub(r"<[^>]*>", "", markup)).splitlines()
    return "\n".join(line.strip() for line in lines if line.strip())


def standard_library(target: str) -> Iterator[Component]:
    docs = Path(run("rustc", "--print=sysroot"), "share/doc/rust")
    page = docs / "COPYRIGHT-library.html"
    if not page.exists():
        warn_of_missing(str(page))
        return
    own_code, *dependencies = read(page).split("<h3>")
    texts = {file.stem: read(file) for file in docs.glob("licenses/*.txt") if file.stem in own_code}
    without_contents = own_code.split("</ul>", 1)[-1]
    yield Component(f"The standard library of {run('rustc', '--version')}", plain_text(without_contents), texts)

    libraries = Path(run("rustc", "--print=target-libdir", f"--target={target}"))
    for section in dependencies:
        name, version = re.findall(r'crates\.io/crates/([^/]+)/([^"]+)"', section)[0]
        # The page lists the dependencies for all platforms.
        if any(libraries.glob(f"lib{name.replace('-', '_')}-*.rlib")):
            files = re.findall(r"<summary><code>(.*?)</code>.*?<pre>(.*?)</pre>", section, re.DOTALL)
            description = plain_text(section.partition("</h3>")[2].partition("<b>Notices:")[0])
            texts = {file: html.unescape(text) for file, text in files}
            yield Component(f"{name} {version}, in the standard library", description, texts)


def glibc(target: str) -> Component:
    linker = os.environ.get(f"CARGO_TARGET_{target.upper().replace('-', '_')}_LINKER", "cc")
    library = os.path.realpath(run(linker, "-print-file-name=libc.a"))
    try:
        package = run("dpkg-query", "--search", library).partition(": ")[0]
        files = [Path("/usr/share/doc", package.partition(":")[0], "copyright"), LGPL]
        texts = {file.name: read(file) for file in files}
    except (FileNotFoundError, subprocess.CalledProcessError):
        warn_of_missing(f"the licence of {library}")
        return Component("glibc", GLIBC.format(source="https://sourceware.org/glibc/"), {})
    # A package for cross-compilation names its glibc in Built-Using.
    fields = "${source:Package} (= ${source:Version}) ${Built-Using}"
    sources = run("dpkg-query", "--show", f"--showformat={fields}", package)
    version = re.findall(r"glibc \(= (\S+)\)", sources)[0]
    archive = "launchpad.net/ubuntu/+source" if "ubuntu" in version else "snapshot.debian.org/package"
    return Component(f"glibc {version}", GLIBC.format(source=f"https://{archive}/glibc/{version}/"), texts)


def paragraphs(components: list[Component]) -> Iterator[str]:
    """Prints each text only once, because most crates have the same copy of the Apache License."""
    first_use: dict[str, str] = {}
    for component in components:
        yield f"{'=' * 80}\n{component.name}\n{'=' * 80}\n{component.description}"
        for file, text in sorted(component.texts.items()):
            words = " ".join(text.split())
            if words in first_use:
                yield f"--- {file}: the same text as {first_use[words]}"
            else:
                first_use[words] = f"{file} of {component.name}"
                yield f"--- {file}"
                yield text.lstrip("\n").rstrip()


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    target = sys.argv[2] if len(sys.argv) == 3 else run("rustc", "--print=host-tuple")
    components = [*crates(target), *standard_library(target)]
    if target.endswith("-linux-gnu"):
        components += [glibc(target), Component("Mozilla's CA certificates, only in the image", CERTIFICATES, {})]
    heading = f"Leasewarden for {target} includes the following third-party software."
    text = "\n\n".join([heading, *paragraphs(components)]) + "\n"
    Path(sys.argv[1], "THIRD-PARTY-NOTICES.txt").write_bytes(text.encode())


if __name__ == "__main__":
    main()
