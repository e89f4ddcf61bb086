"""What is allowed in each mode, and how a promotion changes the roles of two applications."""
