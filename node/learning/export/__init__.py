"""Exports models to ONNX, PyTorch and XGBoost."""
