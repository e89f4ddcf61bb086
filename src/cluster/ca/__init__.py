"""Rules for rotating and replacing CAs."""
