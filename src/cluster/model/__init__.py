"""The planner's input, output and stored records."""
