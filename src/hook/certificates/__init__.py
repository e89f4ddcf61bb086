"""Issues and installs certificates, and tracks which CAs are trusted."""
