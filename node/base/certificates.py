"""How HTTPS clients verify a server's certificate."""

import ssl


def verifying_like_curl(context: ssl.SSLContext) -> ssl.SSLContext:
    """Set and return the context, whose defaults depend on the version of Python.

    Any trusted certificate may end a chain, so an issuing authority needs no root. A private authority need not have
    every extension that RFC 5280 requires, such as its key usage.
    """
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
