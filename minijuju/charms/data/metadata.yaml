name: data
summary: A provider and a requirer that use data_interfaces
description: |
  The server creates a user for each request, and has an action that changes the password. The
  client shows its credentials in its status.
provides:
  server:
    interface: words_client
requires:
  client:
    interface: words_client
