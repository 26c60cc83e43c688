"""What a sick node costs clients, and that a sound one is left alone."""
