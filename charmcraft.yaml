# metadata.yaml, actions.yaml and config.yaml stand beside this file.
type: charm

platforms:
  ubuntu@24.04:amd64:
  ubuntu@24.04:arm64:
  ubuntu@26.04:amd64:
  ubuntu@26.04:arm64:

parts:
  charm:
    plugin: python
    source: .
    # Every file has its hash there, so pip takes no other.
    python-requirements: [requirements/charm.txt]
    build-packages: [python3-venv]
    build-environment:
      # What is compiled comes as a wheel; the rest may be built here.
      - PIP_NO_BINARY: ":none:"
      - PIP_ONLY_BINARY: "cffi,cryptography,google-crc32c,grpcio,markupsafe,msgspec,protobuf,pyyaml"
    # Never all of this directory: `make` keeps machines in build/, with sockets that cannot be copied.
    override-pull: |
      cp --archive "$CRAFT_PROJECT_DIR"/{LICENSE,icon.svg,lib,requirements,scripts,src} "$CRAFT_PART_SRC"
    override-build: |
      craftctl default
      cp --archive LICENSE icon.svg "$CRAFT_PART_INSTALL/"
      python3 scripts/releases.py copy "$CRAFT_PART_INSTALL/releases" "$CRAFT_ARCH_BUILD_FOR"
      site=$(echo "$CRAFT_PART_INSTALL"/venv/lib/python3.*/site-packages)
      # Only what the charm runs: no tests, no C sources, no headers, no build tools.
      rm -rf "$site"/{charmhelpers/contrib,netaddr,pbr,pkg_resources}*
      find "$site" -depth -type d \( -name tests -o -name testing -o -name include \) -exec rm -rf {} +
      find "$site" -depth \( -name '*.exe' -o -name '*.pyi' -o -name '*.c' -o -name '*.h' -o -name '*.pxd' -o -name '*.pyx' \) -delete
      find "$CRAFT_PART_INSTALL" -path "$CRAFT_PART_INSTALL/venv" -prune -o -name __pycache__ -prune -exec rm -rf {} +
      python3 scripts/sbom.py "$CRAFT_PART_INSTALL" "$CRAFT_ARCH_BUILD_FOR"
      python3 -m compileall -q --invalidation-mode checked-hash "$CRAFT_PART_INSTALL/src"
      # Juju unpacks files with new dates, by which Python would compile all of them again. Those here
      # are trusted as they are: nothing edits a charm's venv on a unit.
      python3 -m compileall -q -f --invalidation-mode unchecked-hash "$site" || true
      # Whatever the umask of this clone: not every process of the charm is root, and each reads its sources.
      chmod -R go=rX "$CRAFT_PART_INSTALL"
