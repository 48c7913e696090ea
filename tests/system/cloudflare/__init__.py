"""The Workers of `deploy/cloudflare`, and the program that runs them on this machine."""
