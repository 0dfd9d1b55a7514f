"""The launcher, the signer and the measurements that the benchmark scripts share."""
