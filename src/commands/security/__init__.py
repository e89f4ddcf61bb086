"""Commands for certificates, CAs and authentication."""
