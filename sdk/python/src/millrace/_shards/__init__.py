"""The parts of ShardDataset that need no torch.

``names`` finds the shards, ``samples`` reads one, ``plan`` divides an epoch among ranks and
workers, and ``passes`` keeps a DataLoader's workers in the same epoch.
"""
