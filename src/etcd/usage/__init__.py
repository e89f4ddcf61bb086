"""What fills the database, how fast it grows, and when it will reach its quota."""
