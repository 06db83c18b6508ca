"""What predictions and scores need for a time series: periods, future steps and plotted values."""
