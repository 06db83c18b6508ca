"""Checks what a user wrote against the contracts' limits, before a transaction is sent.

A contract's rejection texts can never change, and many cover several causes. Each function here yields one message for
each problem, with the value at fault. It must accept everything that the contract accepts. Rules that depend on the
ledger's state are left to the contracts, and `node.ledger.messages` words their rejections.
"""
