name: reactive
summary: A charm that uses charmhelpers, as reactive charms do
description: |
  Two related applications send each other a word, their address and the Juju version.
provides:
  source:
    interface: words
requires:
  sink:
    interface: words
