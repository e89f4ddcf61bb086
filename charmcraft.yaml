# How Charmcraft builds the charm. The name, summary, description and links are in metadata.yaml:
# Charmcraft packs that file unchanged, and rejects a second copy of the first three here.
type: charm
title: etcd

platforms:
  ubuntu@24.04:amd64:
  ubuntu@24.04:arm64:
  ubuntu@26.04:amd64:
  ubuntu@26.04:arm64:

parts:
  charm:
    # The uv plugin would download from the URLs in uv.lock. This plugin uses pip, which also works
    # with a mirror of the package index.
    plugin: python
    source: .
    python-requirements: [requirements.txt] # generated from uv.lock in override-build
    build-packages: [python3-venv]
    build-environment:
      # By default, Charmcraft builds every package from source. Allow wheels, and require them for
      # packages with native code, so that the build needs no C or Rust compiler.
      - PIP_NO_BINARY: ":none:"
      - PIP_ONLY_BINARY: "cffi,cryptography,google-crc32c,grpcio,markupsafe,msgspec,protobuf,pyyaml"
      - PIP_COMPILE: "false" # override-build compiles only the modules that the charm keeps
    # Copy only the inputs of the build. The default copies the whole checkout, and fails on the
    # sockets that the tests and the demo leave in build/.
    override-pull: |
      cp --archive "$CRAFT_PROJECT_DIR"/{LICENSE,icon.svg,lib,pyproject.toml,requirements,scripts,src,uv.lock} "$CRAFT_PART_SRC"
    override-build: |
      # Install the Python packages. The exported list has their hashes, which pip verifies.
      python3 -m pip install --quiet --upgrade --target tools uv==0.14.1
      tools/bin/uv export --quiet --frozen --no-dev --no-emit-project --output-file requirements.txt
      craftctl default

      # A unit runs the charm with its system's Python, wherever the build's Python is installed.
      printf '%s\n' 'home = /usr/bin' 'include-system-site-packages = false' >"$CRAFT_PART_INSTALL/venv/pyvenv.cfg"
      cp --archive LICENSE icon.svg "$CRAFT_PART_INSTALL/"

      # Every unit downloads the charm, so remove unused packages, tests, C sources and type stubs.
      site=$(echo "$CRAFT_PART_INSTALL"/venv/lib/python3.*/site-packages)
      rm -rf "$site"/{charmhelpers/contrib,netaddr,pbr,pkg_resources}*
      find "$site" -depth -type d \( -name tests -o -name testing -o -name include \) -exec rm -rf {} +
      find "$site" -depth \( -name '*.exe' -o -name '*.pyi' -o -name '*.c' -o -name '*.h' -o -name '*.pxd' -o -name '*.pyx' \) -delete
      find "$CRAFT_PART_INSTALL" -path "$CRAFT_PART_INSTALL/venv" -prune -o -name __pycache__ -prune -exec rm -rf {} +

      # Compile the Python modules, so that hooks start sooner. Juju changes modification times when
      # it unpacks a charm, which invalidates ordinary bytecode, so use hash-based bytecode. Python
      # checks the hashes only for src/, which an operator may edit while debugging.
      python3 -m compileall -q --invalidation-mode checked-hash "$CRAFT_PART_INSTALL/src"
      python3 -m compileall -q -f --invalidation-mode unchecked-hash "$site" || true

      # Build the etcd releases that requirements/etcd/ pins, and add them to the charm. This comes
      # late, because it waits if another process is already building them.
      python3 scripts/releases.py copy "$CRAFT_PART_INSTALL/releases" "$CRAFT_ARCH_BUILD_FOR"

      # List the charm's contents in a software bill of materials.
      python3 scripts/sbom.py "$CRAFT_PART_INSTALL" "$CRAFT_ARCH_BUILD_FOR"

      # Some of the charm's processes do not run as root. Let them read every file, even if the
      # checkout was made with a strict umask.
      chmod -R go=rX "$CRAFT_PART_INSTALL"
    prime: [LICENSE, icon.svg, lib, releases, sbom.cdx.json, src, venv]
