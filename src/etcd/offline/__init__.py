"""Operations on snapshots and on the data of a stopped member."""
